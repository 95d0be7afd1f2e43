/** Backups as `doctor`, the metrics and the page show them. It has no secrets. */

import type { HeardGossip } from "../../../control/peers/heard.js";
import type { ControlState } from "../../../control/state/control-state.js";
import { currentHolder, memberById } from "../../../control/state/queries.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { Millis } from "../../../raft/types.js";
import { scheduleOf } from "./policy.js";
import { describeJob } from "./record.js";
import { branchOf, dueJob, isHeldByOperation } from "./schedule.js";
import { formatTime } from "./time.js";
import type { BackupsView } from "./view-types.js";

/** Short intervals would otherwise count as missed during every failover. */
const leastOverdueMs = 3_600_000;

export function backupsView(state: ControlState, gossip: HeardGossip, wallMs: Millis): Pick<NodeView, "backups"> {
  if (!state.backups?.repository) return {};
  const { repository, job, lastBackup, lastVerification, range, failures, jobs, ended } = state.backups;
  const { fullMs, incrementalMs, verifyMs } = scheduleOf(state.config?.document.backup);
  const primary = currentHolder(state) ?? 0;
  const isLate = (atMs: Millis | undefined, everyMs: Millis) =>
    atMs !== undefined && wallMs - atMs > Math.max(2 * everyMs, leastOverdueMs);
  const archivedAtMs = gossip.get(primary)?.gossip.backup?.archivedAtMs ?? 0;
  const backups: BackupsView = {
    location: repository.location,
    stanza: repository.stanza,
    lastBackup: lastBackup
      ? {
          atMs: lastBackup.atMs,
          kind: lastBackup.kind,
          label: lastBackup.label,
          bytes: lastBackup.bytes,
          ...(lastBackup.text !== "" && { warnings: lastBackup.text.split("\n") }),
        }
      : null,
    lastVerification: lastVerification
      ? {
          atMs: lastVerification.atMs,
          node: lastVerification.node,
          label: lastVerification.label,
          text: lastVerification.text,
        }
      : null,
    recoverable: range ? { fromMs: range.fromMs, untilMs: Math.max(range.fromMs, range.untilMs, archivedAtMs) } : null,
    ...(awaitsFirstBackup(state, wallMs) && { awaitsFirst: true }),
    running: job
      ? {
          id: job.id,
          kind: job.kind,
          node: memberById(state, job.node ?? primary)?.name ?? null,
          sinceMs: job.requestedAtMs,
          percent: gossip.get(job.node ?? primary)?.gossip.backup?.percent ?? null,
        }
      : null,
    failures: failures.map(({ kind, atMs, message }) => ({ kind, atMs, message })),
    overdue: [
      ...(isLate(lastBackup?.atMs, Math.min(fullMs, incrementalMs)) ? (["backup"] as const) : []),
      ...(isLate(lastVerification?.atMs, verifyMs) ? (["verification"] as const) : []),
    ],
    jobs,
    ended,
  };
  return { backups };
}

/** A restore, an upgrade and force-quorum each begin a history that needs a first backup of its own. */
function awaitsFirstBackup(state: ControlState, wallMs: Millis): boolean {
  const { range, lastFull, failures = [], job } = state.backups ?? {};
  if (range || lastFull?.branch === branchOf(state) || failures.some(({ kind }) => kind !== "verify")) return false;
  return job !== undefined || isHeldByOperation(state) || dueJob(state, wallMs) !== null;
}

export function describeBackups(backups: BackupsView): string[] {
  const { lastBackup, recoverable } = backups;
  return [
    `Last backup:       ${lastBackup ? `${formatTime(lastBackup.atMs)} (${lastBackup.label})` : "none"}`,
    describeVerification(backups),
    `Recoverable:       ${recoverable ? `${formatTime(recoverable.fromMs)} to ${formatTime(recoverable.untilMs)}` : "nothing"}`,
    ...describeRunning(backups),
  ];
}

export function describeVerification({ lastVerification }: BackupsView): string {
  return `Last verification: ${lastVerification ? `${formatTime(lastVerification.atMs)} on ${lastVerification.node}` : "none"}`;
}

export function describeRunning({ running }: BackupsView): string[] {
  return running ? [`Running:           ${describeJob(running.kind)} since ${formatTime(running.sinceMs)}`] : [];
}

/** For `doctor --format json`. */
export function backupReport({ location, lastBackup, lastVerification, recoverable }: BackupsView) {
  const time = (atMs: Millis | undefined) => (atMs === undefined ? null : formatTime(atMs));
  return {
    location,
    last_backup: time(lastBackup?.atMs),
    last_verification: time(lastVerification?.atMs),
    recoverable_from: time(recoverable?.fromMs),
    recoverable_until: time(recoverable?.untilMs),
  };
}
