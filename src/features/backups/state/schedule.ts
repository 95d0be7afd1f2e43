/** Decides which backup job is due. Only the primary asks, and `startBackupJob` refuses a decision on an outdated state. */

import { activeOperation } from "../../../control/operations/progress.js";
import { lastDamageNotice } from "../../../control/retention/archive-gaps.js";
import type { ControlState } from "../../../control/state/control-state.js";
import { definitionOf } from "../../../control/state/operations/kinds.js";
import { tokensEqual } from "../../../control/values/token.js";
import type { Millis } from "../../../raft/types.js";
import { clusterTag } from "./ownership.js";
import { scheduleOf } from "./policy.js";
import { isSameSort, type JobKind, type Success } from "./record.js";

/** Keeps an archive that loses WAL all the time from causing one backup after another. */
const repairPauseMs = 600_000;

/** Changes whenever the database stops continuing its own history, or the archive may have missed a part of it. */
export function branchOf({ clusterId, generation, origin }: ControlState): string {
  return [clusterTag(clusterId), generation?.number ?? 1, origin?.token.index ?? 0].join("_");
}

/** True while an operation may stop the primary, or need a backup that retention would remove. */
export function isHeldByOperation(state: ControlState): boolean {
  const { plan } = activeOperation(state) ?? {};
  return plan !== undefined && (plan.kind === "rollingRestart" || definitionOf(plan).stagesData === true);
}

export function dueJob(state: ControlState, nowMs: Millis): JobKind | null {
  const { backups } = state;
  if (!backups?.repository || backups.job !== undefined || isHeldByOperation(state)) return null;
  const { fullMs, incrementalMs, verifyMs, anchorMs } = scheduleOf(state.config?.document.backup);
  const { lastBackup, lastFull, lastVerification, failures, range } = backups;
  const isDue = (everyMs: Millis, last: Success | undefined) => {
    if (everyMs === Number.POSITIVE_INFINITY) return false;
    const slotMs = anchorMs + Math.floor((nowMs - anchorMs) / everyMs) * everyMs;
    // A time far in the future came from a wrong clock, and must not suspend the schedule.
    return last === undefined || last.requestedAtMs < slotMs || last.requestedAtMs > nowMs + everyMs + 60_000;
  };
  const isScheduled = Math.min(fullMs, incrementalMs) < Number.POSITIVE_INFINITY;
  const needsRepair =
    range === null &&
    lastBackup !== undefined &&
    (!tokensEqual(lastBackup.token, state.current) || nowMs - lastBackup.atMs > repairPauseMs);
  const damagedAtMs = lastDamageNotice(state.history)?.atMs ?? Number.NEGATIVE_INFINITY;
  // The notice has a standby's time. If that clock is ahead, waiting for it avoids one backup after another.
  const isDamaged = lastBackup !== undefined && lastBackup.requestedAtMs <= damagedAtMs && damagedAtMs < nowMs;
  const due: Array<JobKind | false> = [
    ((isScheduled && lastFull?.branch !== branchOf(state)) || isDue(fullMs, lastFull)) && "full",
    ((isScheduled && (needsRepair || isDamaged)) || isDue(incrementalMs, lastBackup)) && "incr",
    lastBackup !== undefined && isDue(verifyMs, lastVerification) && "verify",
  ];
  const isPaused = (kind: JobKind) =>
    failures.some(
      (failure) => isSameSort(failure.kind, kind) && failure.atMs - 60_000 <= nowMs && nowMs < failure.retryAtMs,
    );
  // Backups that take longer than their interval must not keep a verification waiting for ever.
  const hasVerified = (lastVerification?.atMs ?? 0) > (lastBackup?.atMs ?? 0);
  const ready = due.filter((kind): kind is JobKind => kind !== false && !isPaused(kind));
  return (ready[0] === "incr" && !hasVerified ? ready.at(-1) : ready[0]) ?? null;
}
