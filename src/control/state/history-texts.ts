/** The sentences of the history entries that have a `HistoryFact`. */
import type { Lsn } from "../values/lsn.js";
import { isUnable, type Unable } from "../values/unable.js";

/** The cause of a canceled switchover or restart. */
export function describeDrainTimeout(timeoutMs: number, blockers: string): string {
  return `the drain timed out after ${timeoutMs / 1000} s waiting for ${blockers}`;
}

/** A snapshot of a cluster that has not moved to protocol 6 keeps the fact only in these words. */
export const canceledByOperator = "The switchover was canceled by an operator.";

/** The notice of a restart whose drain failed. */
export function describeCanceledRestart(node: string, at: string, cause: string): string {
  return `The restart of node "${node}" was canceled at ${at}: ${cause}.`;
}

/** Ends the entry of a standby cluster's forced promotion. */
export function describeUpstreamLoss(endLsn: Lsn, lostBytes: number | null): string {
  return `any commits that the upstream made after ${endLsn} are lost${lostBytes ? ` (at least ${lostBytes} bytes of WAL)` : ""}`;
}

export interface KeptWal {
  readonly path: string;
  readonly isComplete: boolean;
}

/** Completes a notice that begins with the node's name. */
export function describeKeptWal(fromLsn: Lsn, kept: KeptWal | Unable): string {
  if (isUnable(kept)) return `could not keep its WAL past ${fromLsn} because of this error: ${kept.why}`;
  return `keeps ${kept.isComplete ? "" : "part of "}its WAL past ${fromLsn} in "${kept.path}"`;
}

/** Completes a notice that begins with the node's name, about WAL that a restore may be unable to pass. */
export function describeArchiveGap(what: string): string {
  return `${what}; if the archive has a gap there, take a new base backup`;
}

/** A `what` for `describeArchiveGap`. */
export function describeUnsentWal(lsn: Lsn): string {
  return `has damaged WAL after ${lsn} on its disk, so the archived copy of that WAL may be damaged too`;
}

export function describeDamagedWal(lsn: Lsn): string {
  return `keeps receiving damaged WAL after ${lsn} and needs a re-clone, so the archived copy of that WAL may be damaged too`;
}
