/** Detects an archiver that has files to archive and completes none, and names the cause. */
import type { Millis } from "../../../raft/types.js";
import { type Finding, warning } from "../../values/findings.js";
import { forOver, StallTimer, stallLimitMs } from "./timer.js";

/** The state of an archiver whose queue is not empty. It has no command text, which may contain a password. */
export interface ArchiverSample {
  readonly mode: "off" | "on" | "always";
  readonly inRecovery: boolean;
  /** The setting that does the archiving; null if both are empty. */
  readonly method: "archive_command" | "archive_library" | null;
  /** From pg_stat_archiver. The head of the queue is no measure of progress, because inherited files leave it and return. */
  readonly archivedCount: string;
  /** True if the last attempt that ended was a failure. */
  readonly isFailing: boolean;
  /** Null on PostgreSQL 13, which does not show the archiver in pg_stat_activity. */
  readonly isRunning: boolean | null;
  /** True if the next file is on a timeline that the cluster has not chosen. */
  readonly isHeld: boolean;
}

export class ArchivingWatch {
  readonly #timer = new StallTimer();

  /** @param sample null if no file is queued */
  observe(sample: ArchiverSample | null, nowMs: Millis): Finding | null {
    // A former primary keeps its queue, which it does not work on as a standby.
    const hasWork = sample !== null && (sample.mode === "always" || (sample.mode === "on" && !sample.inRecovery));
    const stalledMs = this.#timer.observe(hasWork ? sample.archivedCount : null, nowMs);
    if (sample === null || stalledMs < stallLimitMs) return null;
    const [cause, fix] = causeOf(sample);
    const problem = `it has archived no WAL ${forOver(stallLimitMs)}, because ${cause}`;
    const why = sample.inRecovery ? " With archive_mode = always, a standby archives too." : "";
    return warning("archiver", sample.method ?? "archive_command", problem, `${fix}${why}`);
  }
}

function causeOf({ method, isFailing, isRunning, isHeld }: ArchiverSample): [cause: string, fix: string] {
  const repair = "Correct the error in this node's server log. Until then, WAL accumulates and is in no backup.";
  if (method === null) return ["archive_command is empty", "Set archive_command, or turn off archive_mode."];
  if (isHeld) return ["the cluster has not chosen this timeline", 'Run "pg_replica explain".'];
  // PostgreSQL counts no failure if the command is not found or is killed: the archiver exits instead.
  if (isRunning === false) return [`the archiver exits when it uses ${method}`, repair];
  if (isFailing) return [`${method} fails`, repair];
  return [
    `${method} does not finish`,
    "Check the archive and this node's server log. If the command hangs, end its process, and PostgreSQL will try again.",
  ];
}
