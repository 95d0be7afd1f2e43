/** Backups as `doctor`, the metrics and the page show them. Unauthenticated readers see this, so it has no secrets. */

import type { HeardGossip } from "../../../control/peers/heard.js";
import type { ControlState } from "../../../control/state/control-state.js";
import { currentHolder, memberById } from "../../../control/state/queries.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { Millis } from "../../../raft/types.js";
import { scheduleOf } from "./policy.js";
import { describeJob } from "./record.js";
import { formatTime } from "./time.js";
import type { BackupsView } from "./view-types.js";

/** Short intervals would otherwise count as missed during every failover. */
const leastOverdueMs = 3_600_000;
const makeRoom = 'Enlarge the repository or lower "backup.keep", which removes older backups at once';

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

/** A standby cluster takes no backups. */
export function backupFindings({ backups, standbyCluster }: NodeView): Finding[] {
  if (backups === undefined || standbyCluster !== undefined) return [];
  const { recoverable, failures, overdue, lastBackup } = backups;
  const finding = (subject: string, problem: string, fix: string) => warning("backup", subject, problem, fix);
  const command = (kind: string) => `"pg_replica backup ${kind.startsWith("verif") ? "verify" : "now"}"`;
  const missing = lastBackup === null ? "there is no backup yet" : "no backup can be restored to the present";
  return [
    ...(recoverable === null ? [finding("backup", missing, `Run ${command("backup")}.`)] : []),
    ...failures.map(({ kind, atMs, message }) =>
      finding(
        kind === "verify" ? "verification" : "backup",
        `the ${describeJob(kind)} of ${formatTime(atMs)} did not complete: ${message}`,
        `${kind !== "verify" && /No space left|quota/i.test(message) ? makeRoom : "Remove the cause"}, and run ${command(kind)}.`,
      ),
    ),
    ...overdue.map((what) => finding(what, `the scheduled ${what} is overdue`, `Run ${command(what)}.`)),
  ];
}

export function describeBackups({ lastBackup, lastVerification, recoverable, running }: BackupsView): string[] {
  return [
    `Last backup:       ${lastBackup ? `${formatTime(lastBackup.atMs)} (${lastBackup.label})` : "none"}`,
    `Last verification: ${lastVerification ? `${formatTime(lastVerification.atMs)} on ${lastVerification.node}` : "none"}`,
    `Recoverable:       ${recoverable ? `${formatTime(recoverable.fromMs)} to ${formatTime(recoverable.untilMs)}` : "nothing"}`,
    ...(running ? [`Running:           ${describeJob(running.kind)} since ${formatTime(running.sinceMs)}`] : []),
  ];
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
