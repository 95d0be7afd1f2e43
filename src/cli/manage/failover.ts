/** `switchover`, `failover`, `pause`, `resume`: what changes the cluster, and watching it happen. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import {
  cancellation,
  candidateHint,
  hasNewPrimary,
  healthyPrimary,
  lastIndex,
  whyNotPromoted,
} from "../../control/progress.js";
import type { ForeignSlot, HistoryEntry, MemberView, NodeView } from "../../control/types.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { missingAfter } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { tokenText } from "../output/cluster-output.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { preflight } from "./preflight.js";
import { warnOfUnloggedData } from "./unlogged.js";

export interface FailoverOptions extends ChangeOptions {
  readonly kind: "switchover" | "failover";
  readonly candidate: string | null;
  readonly allowDataLoss: boolean;
  /** How long to wait for the new primary. */
  readonly deadlineMs: number;
}

const pollMs = 100;
const pauseDeadlineMs = 10_000;

export async function runFailover(agent: AgentClient, options: FailoverOptions, terminal: Terminal): Promise<void> {
  const before = await readView(agent);
  checkRequest(before, options);
  const planned = options.kind === "switchover";
  if (planned && options.dryRun) await preflight(agent, { target: options.candidate }, terminal);
  const what = `${options.kind} from ${before.primary ?? "no primary"} to ${options.candidate ?? "the most advanced standby"}${options.allowDataLoss ? ", accepting the loss of data" : ""}`;
  const left = slotsLeftBehind(before, options.candidate);
  if (left !== "") {
    terminal.note(`these replication slots of ${before.primary} stay there, and have to be made anew: ${left}`);
  }
  if (planned) await warnOfUnloggedData(agent, terminal);
  const place = ` (in cluster ${before.clusterId ?? "?"}, token ${tokenText(before.token) ?? "-"})`;
  if (!(await isAgreed(terminal, what, options, place))) return;
  const args = {
    target: options.candidate,
    // Another one may have taken over while somebody thought about it, or by the first of two attempts.
    from: before.primary,
    planned,
    ...(planned ? { warned: true } : {}),
    allow_data_loss: options.allowDataLoss,
  };
  const asked = async () => (await readView(agent)).history.some((entry) => isRequest(entry, before));
  const started = await propose(agent, "failover", args, { deadlineMs: options.deadlineMs, terminal, isDone: asked });
  terminal.note(String(started));
  const after = await waitForPrimary(agent, before, options.deadlineMs);
  for (const line of timeline(before, after)) terminal.print(line);
  terminal.print(`${after.primary} is the primary (token ${tokenText(after.token)})`);
}

/** Slots of the primary that its successor does not have, in words; null: it may be any standby. */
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
  return entry.index > lastIndex(before) && (entry.kind === "handover" || entry.kind === "begin");
}

export interface Patience {
  readonly deadlineMs: number;
  readonly terminal: Terminal;
  readonly isDone: () => Promise<boolean>;
}

/** What it looks like when the nodes change their leader, or the agent that was asked ends by what it was asked for. */
const lostCodes: ReadonlySet<string> = new Set(["lost", "no-leader", "no-answer"]);

/** A request that may be lost is made again unless it was carried out. */
export async function propose(
  agent: AgentClient,
  command: string,
  args: Readonly<Record<string, unknown>>,
  { deadlineMs, terminal, isDone }: Patience,
): Promise<unknown> {
  let isRepeated = false;
  for (const untilMs = performance.now() + deadlineMs; ; await sleep(pollMs)) {
    try {
      return await agent.call(command, args);
    } catch (error) {
      const code = error instanceof CliError ? error.code : "";
      const lost = lostCodes.has(code) || (isRepeated && code === "no-agent");
      // An agent that is away tells nothing: the next attempt says so.
      if ((lost || isRepeated) && (await isDone().catch(() => false))) return "it is under way";
      if (!lost || performance.now() >= untilMs) throw error;
      if (!isRepeated)
        terminal.note(`${describeError(error)}; trying again for up to ${Math.round(deadlineMs / 1000)} s`);
      isRepeated = true;
    }
  }
}

/** The newest of that name: with a new disk a node is another member. @throws CliError */
export function memberNamed(view: NodeView, node: string): MemberView {
  const member = view.members.findLast(({ name }) => name === node);
  if (member !== undefined) return member;
  const names = view.members.map(({ name }) => name).join(", ");
  throw new CliError("unknown-node", `there is no node "${node}"`, `The nodes are: ${names}.`);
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
    throw new CliError("is-primary", `${candidate} is the primary already`, "Name another node.");
  }
  const why = whyNotPromoted(member);
  if (why !== null) {
    throw new CliError("not-electable", `${candidate} may not become primary: ${why}`, candidateHint(member));
  }
}

async function waitForPrimary(agent: AgentClient, before: NodeView, deadlineMs: number): Promise<NodeView> {
  let view = before;
  let cancelled: HistoryEntry | undefined;
  // The server of the old primary stops, and its agent with it, until it is started again.
  const missing = await missingAfter(deadlineMs, pollMs, async () => {
    view = await readView(agent);
    if (hasNewPrimary(before, view)) return true;
    cancelled = cancellation(before, view);
    return cancelled !== undefined || `phase ${view.phase}, primary ${view.primary ?? "none"}`;
  });
  if (cancelled !== undefined) throw new CliError("cancelled", cancelled.text, "", exitCodes.failed);
  if (missing === null) return view;
  throw new CliError(
    "timeout",
    `no new primary was open for writes within ${deadlineMs} ms; last seen: ${missing}`,
    "It may still be in progress: pg_replica list and pg_replica history.",
    exitCodes.failed,
  );
}

/** What happened since, with the milliseconds since the first entry. */
export function timeline(before: NodeView, after: NodeView): string[] {
  const entries = after.history.filter((entry) => entry.index > lastIndex(before));
  const [first] = entries;
  return entries.map((entry) => `${String(entry.atMs - (first?.atMs ?? 0)).padStart(7)} ms  ${entry.text}`);
}

export async function runPause(
  agent: AgentClient,
  paused: boolean,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readView(agent);
  const what = paused ? "pause automatic failover" : "resume automatic failover";
  if (view.paused === paused) {
    terminal.print(paused ? "automatic failover is paused already" : "automatic failover is on already");
    return;
  }
  if (!(await isAgreed(terminal, what, options, ` (in cluster ${view.clusterId ?? "?"})`))) return;
  const isDone = async () => (await readView(agent)).paused === paused;
  const patience = { deadlineMs: pauseDeadlineMs, terminal, isDone };
  terminal.print(String(await propose(agent, paused ? "pause" : "resume", {}, patience)));
}
