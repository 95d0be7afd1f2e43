/**
 * Finds the cases in which pg_rewind succeeds with a wrong result. It restores only the blocks that the node's own WAL names, and
 * relies on replay for the rest. A returned string is the reason for a full copy.
 */
import { parseLsn } from "../../control/values/lsn.js";
import type { ControlFileDetails } from "../formats/control-file.js";
import { visitRecordHeads, type WalRange } from "../formats/record-heads.js";
import type { WalSizes } from "../formats/wal-page.js";
import { checkpointNextXid, kindOf, recordXid } from "../formats/wal-record.js";
import type { Lineage } from "./divergence.js";

export interface DiscardedWal {
  /** The oldest transaction that commits in it, or null if none does. */
  readonly oldestCommit: number | null;
}

const precedes = (xid: number, other: number) => ((xid - other) | 0) < 0;

/** Examines what the node has replayed or written since the divergence. If part of that is unreadable, pg_rewind fails. */
export async function checkDiscardedWal(
  pgdata: string,
  control: ControlFileDetails,
  target: Lineage,
  divergence: bigint,
): Promise<DiscardedWal | string> {
  // The minimum recovery point is the end of a record.
  const [checkpoint, replayed] = [parseLsn(control.checkpointLsn), parseLsn(control.minRecoveryPoint) - 1n];
  const range = { ...target, startLsn: divergence, endLsn: checkpoint > replayed ? checkpoint : replayed };
  let oldestCommit: number | null = null;
  let hazard: string | null = null;
  await visitRecordHeads(pgdata, control, range, (record) => {
    const kind = kindOf(record);
    // The changes that follow name the blocks of the copy, which may be in another tablespace.
    if (kind === "copy-database") hazard = "this node copied or moved a database after it diverged";
    // This record's header does not name the transaction, so its age is unknown.
    if (kind === "end-prepared") hazard ??= "this node finished a prepared transaction after it diverged";
    if (kind === "commit" && (oldestCommit === null || precedes(recordXid(record), oldestCommit)))
      oldestCommit = recordXid(record);
  });
  return hazard ?? { oldestCommit };
}

/**
 * Examines the WAL that the rewound node would replay until it is consistent.
 * @param range begins at the last common checkpoint's redo position
 */
export async function checkReplayedWal(
  pgdata: string,
  format: WalSizes & { readonly major: number },
  range: WalRange,
  { oldestCommit }: DiscardedWal,
): Promise<string | null> {
  let nextXid: number | null = null;
  let copiesDatabase = false;
  const reached = await visitRecordHeads(pgdata, format, range, (record) => {
    const kind = kindOf(record);
    if (kind === "checkpoint") nextXid ??= checkpointNextXid(record, format.major);
    copiesDatabase ||= kind === "copy-database";
  });
  // Replay would copy the template's files as pg_rewind has left them, with later changes, or find them gone.
  if (copiesDatabase) return "the primary has copied or moved a database, which a rewound node would replay wrongly";
  // In recovery, a reader marks rows as committed without WAL. Only blocks that changed after the checkpoint are restored.
  if (oldestCommit !== null && (nextXid === null || precedes(oldestCommit, nextXid)))
    return `transaction ${oldestCommit} is lost and began before the last common checkpoint, so a rewind could keep its rows`;
  return reached < range.endLsn ? "the WAL that the rewound node would replay is incomplete" : null;
}
