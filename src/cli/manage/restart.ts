/** `restart`: restarts one server or all of them in turn, or schedules a restart. */

import { lastIndex, restartCanceled } from "../../control/api/progress.js";
import type { NodeView, RestartRequest } from "../../control/types.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { PendingRestart } from "../../postgres/types.js";
import { type AgentClient, parseView, readView } from "../client/agent-client.js";
import { missingAfter } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { isAgreed, type Terminal } from "../output/terminal.js";
import { runFailover } from "./failover.js";
import { isUnknownCommand, preflight } from "./preflight.js";
import {
  isFollowing,
  loweredLimits,
  type PendingByNode,
  planRestart,
  type RestartOptions,
  type RestartPlan,
  serversInService,
} from "./restart-plan.js";
import { warnOfUnloggedData } from "./unlogged.js";

const pollMs = 200;
/** The wait for replay on a standby that may be delayed on purpose. */
const delayedReplayMs = 5000;

export async function runRestart(agent: AgentClient, options: RestartOptions, terminal: Terminal): Promise<void> {
  const view = await readView(agent);
  if (options.at !== undefined) return scheduleRestart(agent, view, options, terminal);
  const pending = await readPending(agent, view, options);
  const plan = planRestart(view, options, pending);
  if (plan.restarts.length === 0 && plan.switchover === null) {
    terminal.print("no restart is pending");
    return;
  }
  const requestFor = (node: string) => ({ node, inPlace: node === view.primary, timeoutMs: options.deadlineMs });
  // The agent checks each step when it is requested. Check the whole plan first, so that it is not abandoned halfway.
  if (options.dryRun || options.rolling) {
    for (const name of new Set(plan.restarts)) await preview(agent, requestFor(name), terminal);
    if (plan.switchover !== null) await preflight(agent, { target: plan.switchover.to }, terminal);
  }
  // With --yes, the switchover itself prints the warning.
  if (plan.switchover !== null && (options.dryRun || !options.yes)) await warnOfUnloggedData(agent, terminal);
  if (!(await isAgreed(terminal, describePlan(plan, view.primary, pending), options))) return;
  let restartedPrimary: string | null = null;
  for (const name of plan.restarts) {
    if (restartedPrimary !== null) await waitForReplay(agent, restartedPrimary, name, options.deadlineMs);
    const before = await nodeView(agent, name);
    await agent.call("restart", requestFor(name));
    const after = await waitForRestart(
      agent,
      name,
      before.self.postmasterStartTime,
      options.deadlineMs,
      lastIndex(before),
    );
    reportRestart(after, terminal);
    if (name !== view.primary) continue;
    checkRestartInPlace(before, after, terminal);
    restartedPrimary = name;
  }
  if (plan.switchover !== null) await switchOver(agent, plan.switchover, options, terminal);
  if (options.rolling) await reportUnchangedLimits(agent, pending, terminal);
}

async function scheduleRestart(
  agent: AgentClient,
  view: NodeView,
  options: RestartOptions,
  terminal: Terminal,
): Promise<void> {
  const { at, pendingOnly, inPlace = false, deadlineMs } = options;
  // The node evaluates --pending when the restart is due.
  const [node] = planRestart(view, { ...options, pendingOnly: false }).restarts;
  const request = { node, at, pendingOnly, inPlace, timeoutMs: deadlineMs };
  await agent.call("previewRestart", request).catch((error: unknown) => {
    if (!isUnknownCommand(error)) throw error;
    throw new CliError("old-member", "scheduled restarts require pg_replica 0.3.0", "Upgrade the nodes first.");
  });
  if (!(await isAgreed(terminal, `restart ${node} at ${at}`, options))) return;
  terminal.print(String(await agent.call("scheduleRestart", request)));
}

/** Gossip can predate the last reload, so each node is asked. */
async function readPending(agent: AgentClient, view: NodeView, options: RestartOptions): Promise<PendingByNode> {
  const members = options.rolling
    ? serversInService(view).filter((member) => member.role === "primary" || isFollowing(member))
    : view.members.filter(({ name }) => options.pendingOnly && name === options.node);
  const pending = new Map<string, PendingRestart>();
  for (const { name } of members) {
    try {
      pending.set(name, await pendingOn(agent, name));
    } catch (error) {
      if (!isUnknownCommand(error)) throw error;
    }
  }
  return pending;
}

async function pendingOn(agent: AgentClient, node: string): Promise<PendingRestart> {
  return (await agent.call("pendingRestart", { node })) as PendingRestart;
}

async function preview(
  agent: AgentClient,
  request: RestartRequest & { node: string },
  terminal: Terminal,
): Promise<void> {
  await agent.call("previewRestart", { ...request }).catch((error: unknown) => {
    if (!isUnknownCommand(error)) throw error;
    terminal.note(`readiness of node "${request.node}" was not checked: an agent is older than 0.3.0`);
  });
}

function describePlan({ restarts, switchover }: RestartPlan, primary: string | null, pending: PendingByNode): string {
  const steps = restarts.map((name) => {
    if (name !== primary) return `restart ${name}`;
    const lowered = loweredLimits(pending.get(name));
    return `restart ${name} in place${lowered.length === 0 ? "" : ` to lower ${lowered.join(", ")}`}, which interrupts writes`;
  });
  if (switchover !== null) {
    steps.push(`switch over from ${switchover.from} to ${switchover.to}, which restarts ${switchover.from}`);
  }
  return steps.join("; ");
}

async function switchOver(
  agent: AgentClient,
  { from, to }: NonNullable<RestartPlan["switchover"]>,
  { deadlineMs }: RestartOptions,
  terminal: Terminal,
): Promise<void> {
  await preflight(agent, { restart: from }, terminal);
  const before = await startTime(agent, from);
  const change = { candidate: to, allowDataLoss: false, deadlineMs, yes: true, dryRun: false };
  await runFailover(agent, { kind: "switchover", ...change }, terminal);
  reportRestart(await waitForRestart(agent, from, before, deadlineMs), terminal);
}

function reportRestart({ self, members }: NodeView, terminal: Terminal): void {
  if (members.find(({ id }) => id === self.id)?.config?.failed === true) {
    throw new CliError(
      "not-ready",
      `node "${self.name}" could not start with the new settings and has returned to the last ones that worked`,
      'No further node was restarted. See that node\'s log, then correct the settings or run "pg_replica config rollback".',
      exitCodes.failed,
    );
  }
  terminal.print(`${self.name} was restarted`);
}

function checkRestartInPlace(before: NodeView, { self, primary }: NodeView, terminal: Terminal): void {
  if (primary !== self.name) {
    const message = `node "${primary}" was promoted while node "${self.name}" was restarting`;
    throw new CliError(
      "other-primary",
      message,
      "No further node was restarted. See pg_replica history.",
      exitCodes.failed,
    );
  }
  if (self.timeline !== before.self.timeline) {
    terminal.note(`warning: node "${self.name}" went through recovery, which empties unlogged tables; see its log`);
  }
}

/** A standby accepts a lower limit only after it has replayed the record that the primary wrote at its start. */
async function waitForReplay(agent: AgentClient, primary: string, node: string, deadlineMs: number): Promise<void> {
  const target = (await nodeView(agent, primary)).self.flushLsn ?? "0/0";
  const mayBeDelayed = (await nodeView(agent, node)).self.tags.nofailover;
  let replayLsn: string | null = null;
  const hasReplayed = async () => {
    replayLsn = (await nodeView(agent, node)).self.replayLsn;
    return (
      (replayLsn !== null && compareLsn(replayLsn, target) >= 0) || `it is at ${replayLsn ?? "an unknown position"}`
    );
  };
  if (mayBeDelayed) {
    await missingAfter(delayedReplayMs, pollMs, hasReplayed);
    return;
  }
  const missing = await missingAfter(deadlineMs, pollMs, hasReplayed, () => replayLsn);
  if (missing === null) return;
  throw new CliError(
    "timeout",
    `node "${node}" did not replay the primary's restart at ${target}, and made no progress for ${deadlineMs} ms: ${missing}`,
    'When it has caught up, run "pg_replica restart --rolling --pending".',
    exitCodes.failed,
  );
}

async function reportUnchangedLimits(agent: AgentClient, before: PendingByNode, terminal: Terminal): Promise<void> {
  for (const [node, pending] of before) {
    if (loweredLimits(pending).length === 0) continue;
    for (const { name, running, configured } of (await pendingOn(agent, node)).limits) {
      terminal.note(
        `warning: node "${node}" still runs with ${name} = ${running} instead of ${configured}; the primary must be restarted in place with the lower value first`,
      );
    }
  }
}

async function nodeView(agent: AgentClient, node: string): Promise<NodeView> {
  return parseView(agent, await agent.call("nodeView", { node }));
}

export async function startTime(agent: AgentClient, node: string): Promise<string | null> {
  return (await nodeView(agent, node)).self.postmasterStartTime;
}

/** Waits until the server has a new start time and either streams or accepts writes. Returns that node's view. */
export async function waitForRestart(
  agent: AgentClient,
  node: string,
  before: string | null,
  deadlineMs: number,
  requestedAfterIndex = Number.POSITIVE_INFINITY,
): Promise<NodeView> {
  let canceled: string | undefined;
  // Errors are retried, because the agent that is asked may be restarting too.
  const missing = await missingAfter(deadlineMs, pollMs, async () => {
    const { self, history } = await nodeView(agent, node);
    canceled = history.find(
      ({ index, text }) => index > requestedAfterIndex && text.startsWith(restartCanceled(node)),
    )?.text;
    if (canceled !== undefined) return true;
    const isNew = self.postmasterStartTime !== null && self.postmasterStartTime !== before;
    if (!isNew) return `it is ${self.state}, not restarted yet`;
    return isFollowing(self) || self.writable || `it has started and is ${self.state}`;
  });
  if (canceled !== undefined) {
    throw new CliError(
      "not-ready",
      canceled,
      "Try again with a longer --drain-timeout, or with --force.",
      exitCodes.failed,
    );
  }
  if (missing === null) return nodeView(agent, node);
  throw new CliError(
    "timeout",
    `${node} did not return within ${deadlineMs} ms: ${missing}`,
    "No further node was restarted. Check that its service manager restarts it (Restart=always), and see its log.",
    exitCodes.failed,
  );
}
