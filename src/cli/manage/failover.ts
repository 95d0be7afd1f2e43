/** The commands `switchover`, `failover`, `pause` and `resume`. */

import { setTimeout as sleep } from "node:timers/promises";
import {
  describeContinuation,
  describeUnfinishedSwitchover,
  switchoverTimeline,
} from "../../control/diagnosis/switchover-timeline.js";
import type { ForeignSlot } from "../../control/peers/gossip.js";
import { lsnDifference } from "../../control/values/lsn.js";
import { isUnable } from "../../control/values/unable.js";
import type { NodeView } from "../../control/view/node-view.js";
import {
  cancellationHint,
  candidateHint,
  hasNewPrimary,
  healthyPrimary,
  isRoleChangeAdvancing,
  lastIndex,
  timelineAfter,
  watchForCancellation,
  whyNotPromoted,
} from "../../control/view/progress.js";
import { type AgentClient, memberNamed, readInformedView, readLaterView, readView } from "../client/agent-client.js";
import { dryRun, warnOfCommits } from "../client/preflight.js";
import { propose } from "../client/propose.js";
import { CliError, exitCodes } from "../errors.js";
import { formatBytes, printable } from "../output/formats.js";
import { electionProgress, switchoverProgress } from "../output/switchover-progress.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { moveStandbyLeader } from "../standby-cluster/role.js";
import { warnOfUnloggedData } from "./unlogged.js";

const pollMs = 100;

export interface FailoverOptions extends ChangeOptions {
  readonly kind: "switchover" | "failover";
  readonly candidate: string | null;
  readonly allowDataLoss: boolean;
  /** The caller has already said what becomes of commits and unlogged tables. */
  readonly hasWarned?: boolean;
  /** How long to wait for the new primary. */
  readonly deadlineMs: number;
}

const pauseDeadlineMs = 10_000;

export async function runFailover(agent: AgentClient, options: FailoverOptions, terminal: Terminal): Promise<void> {
  const before = await readInformedView(agent);
  if (before.standbyCluster !== undefined) return moveStandbyLeader(agent, before, options, terminal);
  checkRequest(before, options);
  const planned = options.kind === "switchover";
  const what = `${options.kind} from ${before.primary ?? "no primary"} to ${options.candidate ?? "the most advanced standby"}${options.allowDataLoss ? ", accepting the loss of data" : ""}`;
  if (!options.hasWarned) warnOfCommits(before, terminal, { successor: options.candidate });
  warnOfSlots(before, options.candidate, terminal);
  warnOfArchiving(before, options.candidate, terminal);
  if (!planned) warnOfLongReplay(before, options.candidate, terminal);
  if (planned) warnOfSlowPrimary(before, terminal);
  const loss = planned && !options.hasWarned ? await warnOfUnloggedData(agent, terminal) : "";
  const order = warnOfCollations(before, options.candidate, terminal);
  const place = ` (in cluster ${before.clusterId ?? "?"})`;
  const args = {
    target: options.candidate,
    // The primary may have changed during the prompt, or through an earlier attempt of this request.
    from: before.primary,
    planned,
    // Rows that arrive after the question cancel the switchover.
    ...(planned && (options.yes || loss !== "") && { warned: true }),
    allow_data_loss: options.allowDataLoss,
  };
  if (options.dryRun) await dryRun(agent, "failover", args);
  if (!(await isAgreed(terminal, what + loss + order, options, place))) return;
  const asked = async () => (await readView(agent)).history.some((entry) => isRequest(entry, before));
  const started = await propose(agent, "failover", args, { deadlineMs: options.deadlineMs, terminal, isDone: asked });
  terminal.note(String(started));
  const after = await waitForPrimary(agent, before, options, terminal);
  // After a failure, the operator needs the reasons for the choice, which only the history's own words give.
  for (const line of (planned ? switchoverTimeline : timelineAfter)(after, lastIndex(before))) terminal.print(line);
  if (options.candidate !== null && options.candidate !== after.primary) {
    const move = `pg_replica switchover --candidate ${options.candidate}`;
    terminal.note(`${options.candidate} could not take over in time; when it has caught up, run "${move}"`);
  }
  terminal.print(`${after.primary} is the primary`);
}

/** Returns what to add to the question. Naming such a candidate is the consent that an election needs. */
function warnOfCollations({ members }: NodeView, candidate: string | null, terminal: Terminal): string {
  const mismatch = members
    .find(({ name }) => name === candidate)
    ?.mismatches?.find(({ facts }) => facts?.sortsDifferently);
  if (mismatch === undefined) return "";
  terminal.note(printable(`warning: ${mismatch.problem}`));
  return ", accepting that indexes on text may be wrong";
}

function warnOfSlowPrimary(view: NodeView, terminal: Terminal): void {
  if (healthyPrimary(view)?.facts?.isSlow !== true) return;
  terminal.note(
    `${view.primary} is slow, and a switchover adds a checkpoint that PostgreSQL cannot interrupt; "pg_replica failover" needs none`,
  );
}

/** Replay of this much WAL takes a second or more. */
const longReplayBytes = 64 * 1024 * 1024;

/** A switchover lets the candidate catch up first, whereas a failover stops the writes before that. */
function warnOfLongReplay({ members }: NodeView, candidate: string | null, terminal: Terminal): void {
  const { lsn, receiveLsn, facts } = members.find(({ name }) => name === candidate) ?? {};
  const bytes = lsn && receiveLsn ? lsnDifference(receiveLsn, lsn) : 0;
  if (bytes <= (facts?.isSlow || facts?.isHung ? 0 : longReplayBytes)) return;
  terminal.note(
    `warning: ${candidate} must replay ${formatBytes(bytes)} of WAL before it accepts writes, which may take long; another candidate may be ready sooner`,
  );
}

export function warnOfSlots(view: NodeView, candidate: string | null, terminal: Terminal): void {
  const left = slotsLeftBehind(view, candidate);
  if (left === "") return;
  terminal.note(
    `these replication slots of ${view.primary} will not move to the new primary and must be recreated: ${left}`,
  );
}

/**
 * A standby does not archive, so the fault has had no effect yet. A null `candidate` means any standby.
 * @param willArchive true if the candidate is about to be restarted with a new archive_mode
 */
export function warnOfArchiving(
  view: NodeView,
  candidate: string | null,
  terminal: Terminal,
  willArchive = false,
): void {
  const faults = ["repository", "environment", ...(willArchive ? [] : ["archive_command"])];
  for (const { name, role, findings = [] } of view.members) {
    if (candidate === null ? role !== "standby" : name !== candidate) continue;
    const fault = findings.find(({ check, subject }) => check === "backup" && faults.includes(subject));
    if (fault === undefined) continue;
    const effect = `if ${name} becomes the primary, WAL archiving and backups may stop`;
    terminal.note(printable(`warning: ${effect}: ${fault.problem}. ${fault.fix}`));
  }
}

/** Describes the primary's slots that its successor lacks. A null `candidate` means any standby. */
export function slotsLeftBehind(view: NodeView, candidate: string | null): string {
  const successors = view.members.filter(({ name, role }) =>
    candidate === null ? role === "standby" : name === candidate,
  );
  const isEverywhere = (slot: ForeignSlot) =>
    successors.every(({ foreignSlots }) => foreignSlots?.some(({ name }) => name === slot.name) === true);
  const slots = view.members.find(({ name }) => name === view.primary)?.foreignSlots ?? [];
  return slots
    .filter((slot) => !isEverywhere(slot))
    .map(({ name, kind }) => `${name} (${kind})`)
    .join(", ");
}

function isRequest(entry: NodeView["history"][number], before: NodeView): boolean {
  return entry.index > lastIndex(before) && ["handover", "begin", "amendRecruit"].includes(entry.kind);
}

export function checkRequest(view: NodeView, options: Pick<FailoverOptions, "kind" | "candidate">): void {
  const primary = healthyPrimary(view);
  if (options.kind === "switchover" && primary === undefined) {
    throw new CliError(
      "no-primary",
      "there is no healthy primary to switch over from",
      "Use pg_replica failover, or wait for the automatic one: pg_replica list.",
      exitCodes.failed,
    );
  }
  const { candidate } = options;
  if (candidate === null) return;
  const member = memberNamed(view, candidate);
  if (member.name === primary?.name) {
    throw new CliError("is-primary", `${candidate} is already the primary`, "Name another node.");
  }
  const why = whyNotPromoted(member);
  if (why !== null) {
    throw new CliError("not-electable", `${candidate} may not become primary: ${why}`, candidateHint(member));
  }
}

async function waitForPrimary(
  agent: AgentClient,
  before: NodeView,
  { kind, candidate, deadlineMs: timeoutMs }: FailoverOptions,
  terminal: Terminal,
): Promise<NodeView> {
  const showProgress = switchoverProgress(terminal);
  const showWait = electionProgress(terminal);
  const cancellationIn = watchForCancellation(kind, before);
  for (let untilMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const view = await readLaterView(agent, before);
    const now = performance.now();
    if (!isUnable(view)) {
      if (hasNewPrimary(before, view, candidate)) return view;
      const canceled = cancellationIn(view, now);
      if (canceled !== undefined) throw new CanceledError(canceled);
      if (isRoleChangeAdvancing(view)) untilMs = now + timeoutMs;
      showProgress(view);
      showWait(view);
    }
    if (now < untilMs) continue;
    const seen = isUnable(view) ? view.why : describeUnfinishedSwitchover(view);
    throw new CliError(
      "timeout",
      `no new primary accepted writes within ${timeoutMs} ms; last seen: ${seen}`,
      describeContinuation(isUnable(view) ? null : view),
      exitCodes.failed,
    );
  }
}

export class CanceledError extends CliError {
  readonly isDrainTimeout: boolean;

  constructor(entry: NodeView["history"][number]) {
    super("cancelled", entry.text, cancellationHint(entry), exitCodes.failed);
    this.isDrainTimeout = entry.fact?.kind === "drainTimeout";
  }
}

export async function runPause(
  agent: AgentClient,
  paused: boolean,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readInformedView(agent);
  const what = paused ? "pause automatic failover" : "resume automatic failover";
  if (view.paused === paused) {
    terminal.print(paused ? "automatic failover is already paused" : "automatic failover is already on");
    return;
  }
  if (options.dryRun) await dryRun(agent, paused ? "pause" : "resume", {});
  if (!(await isAgreed(terminal, what, options, ` (in cluster ${view.clusterId ?? "?"})`))) return;
  const isDone = async () => (await readView(agent)).paused === paused;
  const retryOptions = { deadlineMs: pauseDeadlineMs, terminal, isDone };
  terminal.print(String(await propose(agent, paused ? "pause" : "resume", {}, retryOptions)));
}
