/** The words and tones for proxies, archiving, slots and pending work. Pure. */
import type { PageState } from "../http/page-model.js";
import type { PageSlot } from "../http/page-retention.js";
import { bytesText, type Tone } from "./layout.js";

export interface Status {
  readonly text: string;
  readonly tone: Tone;
}

/** A small card's content. The functions return null to hide the card. */
export interface Summary {
  readonly status: Status;
  readonly lines: readonly string[];
}

export type TimeText = (atMs: number) => string;

export function poolerSummary({ poolers, node }: PageState): Summary | null {
  if (poolers === undefined) return null;
  const { connected, keys } = poolers;
  if (connected.length > 0)
    return { status: { text: `${connected.length} connected`, tone: "good" }, lines: connected };
  if (keys === 0) {
    return {
      status: { text: "none", tone: "idle" },
      lines: [`Run "pg_replica proxy setup" on an application's host to set one up.`],
    };
  }
  const registered = keys === 1 ? "A proxy key is" : `${keys} proxy keys are`;
  return {
    status: { text: "none connected", tone: "idle" },
    lines: [`${registered} registered, but no proxy is connected to ${node}.`],
  };
}

export function archiveSummary({ archive, upstream }: PageState): Summary | null {
  // Only a primary records its archiver's progress.
  if (upstream !== undefined) return null;
  if (archive === null) {
    return { status: { text: "off", tone: "idle" }, lines: ["Point-in-time recovery needs archive_mode = on."] };
  }
  const { archivedLsn, pendingBytes, troubledNodes } = archive;
  const pending = pendingBytes === null ? "" : `; ${bytesText(pendingBytes)} is not archived yet`;
  return {
    status: troubledNodes.length === 0 ? { text: "on", tone: "good" } : problemOn(troubledNodes),
    lines: [`WAL is archived up to ${archivedLsn}${pending}.`],
  };
}

export function backupSummary({ backups, upstream }: PageState, timeText: TimeText): Summary | null {
  if (backups === undefined || upstream !== undefined) return null;
  const { lastBackup, lastVerification, recoverable, running, failures, overdue } = backups;
  const problem = failures.length > 0 ? "failed" : overdue.length > 0 ? "overdue" : null;
  const percent = running?.percent == null ? "" : ` (${running.percent}% done)`;
  return {
    status:
      recoverable === null
        ? { text: "nothing to restore", tone: "bad" }
        : { text: problem ?? "good", tone: problem === null ? "good" : "warn" },
    lines: [
      `Last backup: ${lastBackup === null ? "none" : timeText(lastBackup.atMs)}`,
      `Last verification: ${lastVerification === null ? "none" : timeText(lastVerification.atMs)}`,
      ...(recoverable === null
        ? []
        : [`Recoverable from ${timeText(recoverable.fromMs)} to ${timeText(recoverable.untilMs)}`]),
      ...(running === null ? [] : [`A ${running.kind === "verify" ? "verification" : "backup"} is running${percent}.`]),
    ],
  };
}

/** What a change of primary would do with the slot. */
export function slotStatus({ fate, node, troubledNodes }: PageSlot): Status {
  if (fate === "lost") return { text: "lost", tone: "bad" };
  if (fate === "local") return { text: `stays on ${node}`, tone: troubledNodes.length === 0 ? "idle" : "warn" };
  if (troubledNodes.length > 0) return problemOn(troubledNodes);
  return { text: fate === "native" ? "synchronized by PostgreSQL" : "carried over", tone: "good" };
}

function problemOn(nodes: readonly string[]): Status {
  return { text: `problem on ${nodes.join(", ")}`, tone: "warn" };
}

/** Work that is under way or scheduled, as far as an operation's record does not show it. */
export function activities({ switchover, scheduled, members }: PageState, timeText: TimeText): string[] {
  const lines: string[] = [];
  if (switchover !== undefined) lines.push(`Switchover: ${switchover}`);
  for (const { name, state, rejoinPercent, restartAtMs, task } of members) {
    if (task !== undefined) lines.push(`${name}: ${task}`);
    const progress = rejoinPercent === undefined ? "" : ` (${rejoinPercent}% done)`;
    if (state === "rejoining" || state === "cloning") lines.push(`${name} is ${state}${progress}.`);
    if (restartAtMs !== undefined) lines.push(`${name} will restart at ${timeText(restartAtMs)}.`);
  }
  if (scheduled !== undefined) {
    const { from, to, atMs } = scheduled;
    lines.push(`${from} will switch over${to === null ? "" : ` to ${to}`} at ${timeText(atMs)}.`);
  }
  return lines;
}
