/** `restart`: restarts one server, starts a rolling restart, or schedules a restart. */

import { type PendingByNode, planFor, type RestartOrder } from "../../agent/operations/rolling-restart/plan.js";
import {
  awaitReturn,
  baselineOf,
  isFollowing,
  restartReport,
  serversInService,
} from "../../agent/operations/rolling-restart/servers.js";
import type { NodeView } from "../../control/view/node-view.js";
import type { PendingRestart } from "../../postgres/observation.js";
import { type AgentClient, readInformedView } from "../client/agent-client.js";
import { warnOfCommits } from "../client/preflight.js";
import { rethrowForCli } from "../operations/errors.js";
import { printReport } from "../operations/progress.js";
import { localContext, runOperation } from "../operations/run.js";
import { isAgreed, type Terminal } from "../output/terminal.js";
import { warnOfArchiving, warnOfSlots } from "./failover.js";
import { planRestart, type RestartOptions } from "./restart-plan.js";
import { readUnloggedWarning, warnOfUnloggedData } from "./unlogged.js";

/** Returns false if there is nothing to restart. */
export async function runRestart(agent: AgentClient, options: RestartOptions, terminal: Terminal): Promise<boolean> {
  const view = await readInformedView(agent);
  if (options.at !== undefined) {
    await scheduleRestart(agent, view, options, terminal);
    return true;
  }
  const pending = await readPending(agent, view, options);
  // Whoever names a candidate asks for a switchover, and is asked about the unlogged tables below.
  const keepsUnloggedRows = options.candidate === null;
  const mayChoose = options.rolling && keepsUnloggedRows && options.inPlace !== true;
  const unloggedWarning = mayChoose ? await readUnloggedWarning(agent) : null;
  const order = planRestart(view, unloggedWarning === null ? options : { ...options, inPlace: true }, pending);
  const { restarts, switchover } = order;
  const { deadlineMs: timeoutMs, drain } = options;
  const plan = planFor(view, order, pending, { timeoutMs, keepsUnloggedRows, ...(drain && { drain }) });
  if (plan.steps.length === 0) {
    terminal.print("no restart is pending");
    return false;
  }
  const requestFor = (node: string) => ({ node, inPlace: node === plan.primary, timeoutMs });
  // The agent checks each step when it is requested. Check the whole plan first, so that it is not abandoned halfway.
  if (options.dryRun || options.rolling) {
    const previews = [...new Set(restarts)].map((name) => agent.call("previewRestart", requestFor(name)));
    // Report the first node's refusal, whichever arrives first.
    await Promise.allSettled(previews);
    for (const preview of previews) await preview;
  }
  if (switchover !== null) {
    await agent.call("preflight", { target: switchover.to });
    warnOfSlots(view, switchover.to, terminal);
    warnOfArchiving(view, switchover.to, terminal, pending.get(switchover.to)?.settings.includes("archive_mode"));
  }
  if (unloggedWarning !== null && restarts.includes(plan.primary ?? "")) {
    terminal.note(unloggedWarning);
    terminal.note(
      `${plan.primary} stays the primary and restarts in place; to switch over anyway, add --candidate NODE`,
    );
  }
  const loss = switchover === null || keepsUnloggedRows ? "" : await warnOfUnloggedData(agent, terminal);
  warnOfRestarts(view, order, terminal);
  const changes = plan.steps.filter(({ action }) => action === "restart" || action === "switchover");
  if (!(await isAgreed(terminal, changes.map(({ text }) => text).join("; ") + loss, options))) return true;
  if (options.node === null) await runOperation(agent, plan, terminal);
  else await restartOne(agent, requestFor(options.node), terminal).catch(rethrowForCli);
  return true;
}

function warnOfRestarts(view: NodeView, { restarts, switchover }: RestartOrder, terminal: Terminal): void {
  const last = switchover === null ? [] : [{ successor: switchover.to }];
  warnOfCommits(view, terminal, ...restarts.map((name) => ({ stopped: [name] })), ...last);
}

/** This is not an operation: it is a single request, and must work while other nodes or the majority are down. */
async function restartOne(
  agent: AgentClient,
  request: { readonly node: string; readonly inPlace: boolean; readonly timeoutMs: number },
  terminal: Terminal,
): Promise<void> {
  const { node, inPlace, timeoutMs } = request;
  const baseline = baselineOf(await agent.call("nodeView", { node }));
  await agent.call("restart", request);
  const after = await awaitReturn(localContext(agent), node, baseline, timeoutMs);
  printReport(restartReport(after, baseline, inPlace), terminal);
}

async function scheduleRestart(
  agent: AgentClient,
  view: NodeView,
  options: RestartOptions,
  terminal: Terminal,
): Promise<void> {
  const { at, pendingOnly, inPlace = false, deadlineMs } = options;
  // The node evaluates --pending when the restart is due.
  const order = planRestart(view, { ...options, pendingOnly: false });
  const [node] = order.restarts;
  const request = { node, at, pendingOnly, inPlace, timeoutMs: deadlineMs };
  await agent.call("previewRestart", request);
  warnOfRestarts(view, order, terminal);
  if (!(await isAgreed(terminal, `restart ${node} at ${at}`, options))) return;
  terminal.print(String(await agent.call("scheduleRestart", request)));
}

/** Gossip can predate the last reload, so each node is asked. */
async function readPending(agent: AgentClient, view: NodeView, options: RestartOptions): Promise<PendingByNode> {
  const members = options.rolling
    ? serversInService(view).filter((member) => member.role === "primary" || isFollowing(member))
    : view.members.filter(({ name }) => options.pendingOnly && name === options.node);
  const pending = new Map<string, PendingRestart>();
  for (const { name } of members) pending.set(name, await agent.call("pendingRestart", { node: name }));
  return pending;
}

/** Waits until the server has a new start time and either streams or accepts writes. Returns that node's view. */
export function waitForRestart(
  agent: AgentClient,
  node: string,
  startedAt: string | null,
  deadlineMs: number,
): Promise<NodeView> {
  const baseline = { startedAt, historyIndex: Number.POSITIVE_INFINITY };
  return awaitReturn(localContext(agent), node, baseline, deadlineMs).catch(rethrowForCli);
}
