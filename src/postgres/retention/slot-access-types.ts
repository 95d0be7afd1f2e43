/** What the agent needs of its server to carry slots and unarchived WAL across a change of primary. */

import type { WalUsage } from "../../control/retention/room.js";
import type { LocalSlot, Removal } from "../../control/retention/slot-rules.js";
import type { SlotConfig } from "../../control/state/config.js";
import type { ArchiveRecord, LoggedSnapshot, SlotState } from "../../control/state/retention.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { WalRemoval } from "../wal/wal-removal.js";

export interface WalPosition {
  /** Replayed on a standby, flushed on a primary. */
  readonly lsn: Lsn;
  readonly timeline: number;
  readonly segmentBytes: number;
}

export interface SlotListing extends WalPosition {
  readonly slots: readonly LocalSlot[];
  readonly inRecovery: boolean;
  /** max_replication_slots */
  readonly capacity: number;
  /** max_slot_wal_keep_size; -1 if there is no limit. */
  readonly keepLimitMb: number;
  /** True if archive_mode is "on". With "always", each standby archives for itself. */
  readonly isArchiving: boolean;
  /** True from PostgreSQL 16 on, where a standby can have logical slots of its own. */
  readonly decodesOnStandby: boolean;
  /** Until it restarts, the server refuses to send WAL from before this position, even if the files are put back. */
  readonly removedLsn: Lsn | null;
  /** On a primary, the end of the WAL that its successor is expected to have. */
  readonly replicatedLsn: Lsn | null;
  /** On a standby, the PIDs of transactions that do not know of the catalog guard. */
  readonly oldReaders: readonly number[];
}

export interface ArchiveProgress {
  readonly record: ArchiveRecord;
  /** The files that were given up. Each completes a sentence that begins with the node's name, and is returned once. */
  readonly warnings: readonly string[];
}

export interface StandbyWalUsage extends WalUsage {
  /** The temporary slots with which PostgreSQL waits until it can synchronize a failover slot. They retain WAL meanwhile. */
  /** Every slot that retains WAL, including temporary ones. */
  readonly slots?: ReadonlyArray<{ readonly name: string; readonly restartLsn: Lsn }>;
  readonly pendingSlotCopies: ReadonlyArray<{ readonly name: string; readonly restartLsn: Lsn }>;
}

export interface StandbyWal {
  usage(segmentBytes: number): Promise<StandbyWalUsage>;
  /** Spares whatever the server or one of its slots still needs. Returns the number of segments removed. */
  remove(removal: WalRemoval): Promise<number>;
  /** May return before the restartpoint is complete. */
  requestRestartpoint(): Promise<void>;
}

export interface SlotAccess {
  readonly standbyWal: StandbyWal;
  list(): Promise<SlotListing>;
  /** Creates or overwrites a slot without checking that its WAL and catalog rows exist. */
  write(slot: SlotState): Promise<void>;
  drop(name: string): Promise<void>;
  /** Like `drop`, but first terminates the process that uses the slot. */
  evict(name: string): Promise<void>;
  /** Terminates the sessions that may not know of the catalog guard, and waits until they are gone. */
  endOldReaders(): Promise<void>;
  /** Writes a snapshot, given in hexadecimal, to a primary's WAL. */
  logSnapshot(snapshot: string): Promise<LoggedSnapshot>;
  /** Returns null if the local WAL does not contain it. */
  readSnapshot(position: WalPosition, logged: LoggedSnapshot): Promise<string | null>;
  /** Searches the WAL from `fromLsn` on, of which the part before `doneLsn` may be skipped. */
  removedCatalogRows(position: WalPosition, fromLsn: Lsn, doneLsn: Lsn): Promise<readonly Removal[]>;
  /** Creates a slot at the current position, as a user would. */
  create(name: string, config: SlotConfig): Promise<void>;
  /** The files in pg_logical/mappings, oldest first. */
  mappings(): Promise<ReadonlyArray<{ readonly name: string; readonly lsn: Lsn }>>;
  /** The position from which pg_wal is complete, looking no further back than `fromLsn`. */
  walStart(position: WalPosition, fromLsn: Lsn): Promise<Lsn>;
  /** Copies the missing segments since `fromLsn` from another server, for as long as `isWanted` returns true. */
  fetchWal(position: WalPosition, fromLsn: Lsn, dsn: string, isWanted: () => boolean): Promise<void>;
  /** Keeps the segments that `archive` will queue from being removed after the promotion. Absent in a model. */
  holdArchive?(position: WalPosition, record: ArchiveRecord, ownTimeline: number): void;
  /** When this server last finished a base backup, by the wall clock, or 0. Absent in a model. */
  lastBackupAtMs?(): Promise<number>;
  /** Has a primary archive what its predecessors left. It wrote the timelines from `ownTimeline` on itself. */
  archive(position: WalPosition, record: ArchiveRecord | undefined, ownTimeline: number): Promise<ArchiveProgress>;
}
