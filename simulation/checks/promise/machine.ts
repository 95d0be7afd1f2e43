/** All that the checks of the promise may know about a node. */

import type { DataPages } from "../../world/postgres/pages.js";
import type { Branch } from "../../world/postgres/wal.js";
import type { LostRecords } from "../../world/postgres/wal-loss.js";

export interface Machine {
  readonly id: number;

  // ---- its disk
  readonly branch: Branch;
  /** The end of the WAL that a recovery would find. */
  readonly recoverableEnd: number;
  readonly hasLostCheckpoint: boolean;
  readonly lostRecords: LostRecords | null;
  readonly pages: Pick<DataPages, "strayAt">;

  // ---- what its clients see
  /** It accepts connections. */
  readonly reachable: boolean;
  readonly replayed: number;
  /** Not null while it streams from another server. */
  readonly upstream: object | null;
}
