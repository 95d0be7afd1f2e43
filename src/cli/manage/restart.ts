/** `restart`: one server, or all of them in an order that costs the clients one switchover. */
import { whyNotPromoted } from "../../control/progress.js";
import type { MemberView, NodeView } from "../../control/types.js";
import { type AgentClient, parseView, readView } from "../client/agent-client.js";
import { missingAfter } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { memberNamed, runFailover } from "./failover.js";
import { preflight } from "./preflight.js";

export interface RestartOptions extends ChangeOptions {
  /** Null: needs `rolling`. */
  readonly node: string | null;
  readonly rolling: boolean;
  /** Only servers that wait for a restart. */
  readonly pendingOnly: boolean;
  readonly candidate: string | null;
  /** For each server. */
  readonly deadlineMs: number;
}

/** What is done, in this order. */
export interface RestartPlan {
  readonly restarts: readonly string[];
  /** Afterwards the primary hands over; its own restart comes with that. */
  readonly switchover: { readonly from: string; readonly to: string } | null;
}

const pollMs = 200;

export async function runRestart(agent: AgentClient, options: RestartOptions, terminal: Terminal): Promise<void> {
  const view = await readView(agent);
  const plan = planRestart(view, options);
  const steps = [
    ...plan.restarts.map((name) => `restart ${name}`),
    ...(plan.switchover === null
      ? []
      : [`switch over from ${plan.switchover.from} to ${plan.switchover.to}, which restarts ${plan.switchover.from}`]),
  ];
  if (steps.length === 0) {
    terminal.print("no server waits for a restart");
    return;
  }
  // The agent checks each step when it is requested. Check the whole plan first, so that it is not abandoned halfway.
  if (options.dryRun || options.rolling) {
    for (const name of plan.restarts) await preflight(agent, { restart: name }, terminal);
    if (plan.switchover !== null) await preflight(agent, { target: plan.switchover.to }, terminal);
  }
  if (!(await isAgreed(terminal, steps.join("; "), options))) return;
  for (const name of plan.restarts) {
    await restartOne(agent, name, options.deadlineMs);
    terminal.print(`${name} was restarted`);
  }
  if (plan.switchover === null) return;
  const { from, to } = plan.switchover;
  const before = await startTime(agent, from);
  const { deadlineMs } = options;
  const change = { candidate: to, allowDataLoss: false, deadlineMs, yes: true, dryRun: false };
  await runFailover(agent, { kind: "switchover", ...change }, terminal);
  await waitForRestart(agent, from, before, deadlineMs);
  terminal.print(`${from} was restarted`);
}

/** Pure. @throws CliError when the cluster is not in a state for it, or the options do not fit */
export function planRestart(view: NodeView, options: RestartOptions): RestartPlan {
  const { node, rolling } = options;
  if ((node === null) === !rolling) {
    throw new CliError("bad-usage", "name one node, or use --rolling for all of them", "See pg_replica list.");
  }
  if (!rolling && (options.pendingOnly || options.candidate !== null)) {
    throw new CliError("bad-usage", "--pending and --candidate belong to --rolling", "");
  }
  return node === null ? planRolling(view, options) : planOne(view, node);
}

function planOne(view: NodeView, node: string): RestartPlan {
  const member = serverNamed(view, node);
  const others = view.members.filter((other) => other.name !== node && canTakeOver(other));
  if (member.name === view.primary && others.length > 0 && !view.paused) {
    throw new CliError(
      "is-primary",
      `${node} is the primary: its restart would be a failover`,
      "Use pg_replica restart --rolling, switch over first, or pause automatic failover.",
    );
  }
  return { restarts: [node], switchover: null };
}

function planRolling(view: NodeView, { pendingOnly, candidate }: RestartOptions): RestartPlan {
  // Who is in maintenance is in other hands.
  const servers = view.members.filter(({ role, maintenance }) => role !== "witness" && maintenance === undefined);
  const primary = servers.find(({ name, role }) => name === view.primary && role === "primary");
  if (primary === undefined || view.phase !== "steady") {
    throw new CliError("no-primary", "there is no healthy primary", "See pg_replica list.", exitCodes.failed);
  }
  const lame = servers.find((member) => member !== primary && !isBack(member));
  if (lame !== undefined) {
    throw new CliError(
      "not-streaming",
      `${lame.name} does not stream (${lame.state}): restarting others now could leave no standby`,
      "Wait until it streams, or remove it from the cluster, then run this again.",
      exitCodes.failed,
    );
  }
  const waits = (member: MemberView) => !pendingOnly || member.pendingRestart;
  const standbys = servers.filter((member) => member !== primary);
  const restarts = standbys
    .filter(waits)
    .map(({ name }) => name)
    .sort();
  if (!waits(primary)) return { restarts, switchover: null };
  const able = standbys
    .filter(canTakeOver)
    .map(({ name }) => name)
    .sort();
  if (candidate !== null && !able.includes(candidate)) {
    const why = candidate === primary.name ? "it is the primary" : whyNotPromoted(serverNamed(view, candidate));
    throw new CliError("not-electable", `${candidate} may not become primary: ${why}`, "Name another node.");
  }
  const to = candidate ?? able[0];
  const away = view.members.find(({ maintenance }) => maintenance !== undefined);
  if (to === undefined && away !== undefined) {
    throw new CliError(
      "no-candidate",
      `nobody can take over from ${primary.name} while ${away.name} is in maintenance`,
      `End that first: pg_replica maintenance off ${away.name}.`,
    );
  }
  // Alone it has nobody to hand over to: its restart is an outage, which the plan says.
  if (to === undefined) return { restarts: [...restarts, primary.name], switchover: null };
  return { restarts, switchover: { from: primary.name, to } };
}

/** A delayed standby replays what it has before it streams, for as long as it delays; nobody counts on one that is tagged so. */
function isBack({ state, tags }: Pick<MemberView, "state" | "tags">): boolean {
  return state === "streaming" || (state === "in recovery" && tags.nofailover);
}

function canTakeOver(member: MemberView): boolean {
  return whyNotPromoted(member) === null;
}

export function serverNamed(view: NodeView, node: string): MemberView {
  const member = memberNamed(view, node);
  if (member.role !== "witness") return member;
  throw new CliError("witness", `${node} is a witness: it has no server`, "Restart it as a service.");
}

async function restartOne(agent: AgentClient, node: string, deadlineMs: number): Promise<void> {
  const before = await startTime(agent, node);
  await agent.call("restart", { node });
  await waitForRestart(agent, node, before, deadlineMs);
}

async function nodeView(agent: AgentClient, node: string): Promise<NodeView> {
  return parseView(agent, await agent.call("nodeView", { node }));
}

export async function startTime(agent: AgentClient, node: string): Promise<string | null> {
  return (await nodeView(agent, node)).self.postmasterStartTime;
}

/** Until the server has another start time and is of use again: streams, or is the primary. */
export async function waitForRestart(
  agent: AgentClient,
  node: string,
  before: string | null,
  deadlineMs: number,
): Promise<void> {
  // Its agent ends with it, and so may the one that is asked.
  const missing = await missingAfter(deadlineMs, pollMs, async () => {
    const { self } = await nodeView(agent, node);
    const isNew = self.postmasterStartTime !== null && self.postmasterStartTime !== before;
    if (!isNew) return `it is ${self.state}, not restarted yet`;
    return isBack(self) || self.writable || `it is started, and ${self.state}`;
  });
  if (missing === null) return;
  throw new CliError(
    "timeout",
    `${node} was not back within ${deadlineMs} ms: ${missing}`,
    "No other server is restarted after it. Does its service manager start it again (Restart=always)? See its log.",
    exitCodes.failed,
  );
}
