/** What a change of generation needs of the data directory. */
import type { Lsn } from "../../control/types.js";

export interface DataDirectory {
  /**
   * @param named the directory that the upgrade was told to look in
   * @throws if the programs of that version are not installed; the hint says what to install
   */
  useBinaries(major: number, named?: string): Promise<void>;
  /**
   * Replaces the data with the staged data, or finishes doing so. Resolves with false, and changes nothing, if there is no
   * staged data whose shutdown checkpoint ends at `endLsn`.
   */
  swap(endLsn: Lsn): Promise<boolean>;
  /** Deletes staged data, and the data that a swap has replaced. */
  cleanUp(): Promise<void>;
  /** Null unless the server was a primary and has stopped cleanly. */
  cleanShutdownLsn(): Promise<Lsn | null>;
  /** Lets the server start again; with `asPrimary`, once outside recovery. */
  release(asPrimary: boolean): Promise<void>;
}
