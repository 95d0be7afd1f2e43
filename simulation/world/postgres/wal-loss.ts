/**
 * A disk that loses the end of its WAL, although the server has flushed it. The server does not notice while it runs, and
 * writes on after the hole. Only those who read the files do: WAL senders, the agent, and the next crash recovery.
 */

import type { Branch } from "./wal.js";

/** The newest segment files are removed, truncated or overwritten with zeros. */
export const walLossKinds = ["removed", "cut", "zeroed"] as const;

/** The records after `after`, up to and including `upTo`, cannot be read. */
export interface WalHole {
  readonly how: (typeof walLossKinds)[number];
  readonly after: number;
  readonly upTo: number;
}

/** Records that a server has had, and that its recovery does not find. */
export interface LostRecords {
  readonly branch: Branch;
  readonly after: number;
  readonly upTo: number;
}

/** Whether a reader that has the WAL up to `position` needs a record in the hole next. */
export function isAtHole(hole: WalHole | null, position: number): boolean {
  return hole !== null && position >= hole.after && position < hole.upTo;
}

/** How far a reader that has the WAL up to `position` can read on. */
export function readableUpTo(hole: WalHole | null, position: number): number {
  return hole !== null && position < hole.upTo ? hole.after : Number.POSITIVE_INFINITY;
}

/**
 * The end of WAL as `src/postgres/wal/wal-end.ts` finds it. That looks for the last written page, so it misses a hole that
 * has records after it. Those that follow a removed file have been written to that file.
 */
export function apparentEnd(hole: WalHole | null, written: number, redoAt: number): number {
  if (hole === null || redoAt >= hole.upTo) return written;
  return hole.how === "removed" || written <= hole.upTo ? Math.min(written, hole.after) : written;
}
