/**
 * Detects a standby that has WAL to replay and does not, and names the cause.
 *
 * Only a hung startup process blocks a promotion. A pledge resumes paused replay and terminates conflicting sessions, and the
 * agent restarts a server that waits for restore_command or for higher settings. Outside a failover, a pause and a query are
 * the operator's to end.
 */
import type { Millis } from "../../../raft/types.js";
import { type Finding, findingOf, warning } from "../../values/findings.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";
import { localWalEnd, type StandbySample, waitsForWal } from "./standby-sample.js";
import { forOver, StallTimer, stallLimitMs } from "./timer.js";

/**
 * For a startup process that uses CPU time or waits for a restartpoint. A single record can take minutes, as when it copies a
 * database, and so can the restartpoint that precedes a move (extension/wal/database_copies.c).
 */
export const busyLimitMs = 300_000;

export interface ReplayStall {
  readonly sample: StandbySample;
  /** True if the startup process is working on one record, and may still finish it. */
  readonly isBusy: boolean;
}

/** A conflict with sessions on the standby. `pid` is a session that holds a conflicting lock. */
export type RecoveryConflict = { readonly pid: number | null } | "none" | "unknown";

export class ReplayWatch {
  readonly #replay = new StallTimer();
  readonly #cpu = new StallTimer();

  /** @param offered see `offeredPosition` */
  observe(sample: StandbySample, offered: Lsn | null, nowMs: Millis): ReplayStall | null {
    const { replayLsn, waitEvent, startup } = sample;
    const isBehind = [localWalEnd(sample), offered].some((lsn) => lsn !== null && compareLsn(lsn, replayLsn) > 0);
    const isDelayed = waitEvent === "RecoveryApplyDelay" && startup?.state !== "stopped";
    const hasWork = isBehind && !isDelayed && !waitsForWal(sample);
    const stalledMs = this.#replay.observe(hasWork ? replayLsn : null, nowMs);
    const idleMs = this.#cpu.observe(hasWork ? `${replayLsn} ${startup?.cpuTicks}` : null, nowMs);
    if (stalledMs < stallLimitMs) return null;
    const waitsForRestartpoint = waitEvent === "CheckpointStart" || waitEvent === "CheckpointDone";
    return { sample, isBusy: (idleMs < stallLimitMs || waitsForRestartpoint) && stalledMs < busyLimitMs };
  }
}

/** @param lowerThanPrimary the settings for which PostgreSQL itself has paused replay */
export function replayFinding(
  { sample, isBusy }: ReplayStall,
  conflict: RecoveryConflict,
  lowerThanPrimary: readonly string[],
): Finding | null {
  const { startup, isPaused, waitEvent, hasRestoreCommand, receiver } = sample;
  if (startup?.state === "stopped")
    return hung("its startup process is stopped", "Send SIGCONT to the startup process, or restart this node.");
  if (lowerThanPrimary.length > 0)
    return stalled(`the primary has a higher ${lowerThanPrimary.join(", ")}`, "Restart this node.");
  if (isPaused) return stalled("it is paused", "Run SELECT pg_wal_replay_resume() on this node.");
  if (typeof conflict === "object") return inConflict(conflict.pid);
  if (waitEvent?.startsWith("RecoveryConflict")) return inConflict(null);
  // The command has a wait event only from PostgreSQL 15 on.
  if (waitEvent === "RestoreCommand" || (hasRestoreCommand && receiver === null))
    return stalled("restore_command has not returned", "Check the command and the archive.");
  if (isBusy) return null;
  const fix = "Check this node's volumes and its server log, and then restart the node.";
  // Without an answer from the server, a conflict over a lock cannot be ruled out.
  if (conflict === "unknown" && startup?.state !== "io")
    return stalled("of a wait that the server does not report", fix);
  return hung("its startup process does not finish the current WAL record", fix);
}

function inConflict(pid: number | null): Finding {
  const cause = pid === null ? "a query on this node" : `a lock of the session with PID ${pid}`;
  const end =
    pid === null
      ? "End the oldest transactions in pg_stat_activity on this node"
      : `Run SELECT pg_terminate_backend(${pid}) on this node`;
  return stalled(`it conflicts with ${cause}`, `${end}, or set a shorter max_standby_streaming_delay.`);
}

function stalled(cause: string, fix: string): Finding {
  return warning("replay", "WAL replay", `replay has not advanced ${forOver(stallLimitMs)}, because ${cause}`, fix);
}

function hung(cause: string, fix: string): Finding {
  return findingOf({ isHung: true, cannotBePromoted: true }, { ...stalled(cause, fix), level: "error" });
}
