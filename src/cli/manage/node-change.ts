/** `reload` and `reinit`. */

import { setTimeout as sleep } from "node:timers/promises";
import { awaitsTransaction } from "../../agent/operations/rolling-restart/servers.js";
import { describeError } from "../../control/errors.js";
import { hasRepository } from "../../control/features.js";
import { cloneSourceHint, describeCloneSource, whyNotCloneSource } from "../../control/server/clone-source.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { withoutConnectionsText } from "../../control/view/progress.js";
import { Deadline } from "../../postgres/deadline.js";
import { type AgentClient, readInformedView } from "../client/agent-client.js";
import { dryRun, warnOfCommits } from "../client/preflight.js";
import { retry } from "../client/retry.js";
import { CliError, exitCodes } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { waitForRestart } from "./restart.js";
import { serverNamed } from "./restart-plan.js";

/** @param node null for every running server */
export async function runReload(agent: AgentClient, node: string | null, terminal: Terminal): Promise<void> {
  const view = await readInformedView(agent);
  const members = node === null ? view.members.filter(isServer) : [serverNamed(view, node)];
  for (const { name, role, state } of view.members.filter((member) => node === null && !isServer(member))) {
    if (role !== "witness") terminal.note(`warning: node "${name}" was not reloaded because it is ${state}`);
  }
  // A failure on one node does not stop the others.
  const answers = await Promise.allSettled(members.map(({ name }) => agent.call("reload", { node: name })));
  for (const answer of answers) if (answer.status === "fulfilled") terminal.print(String(answer.value));
  const [first, ...others] = answers.flatMap((answer) => (answer.status === "rejected" ? [answer.reason] : []));
  for (const other of others) terminal.note(describeError(other));
  if (first !== undefined) throw first;
}

function isServer({ role, state }: MemberView): boolean {
  return role !== "witness" && !["unreachable", "stopped", "rejoining"].includes(state);
}

export interface ReinitOptions extends ChangeOptions {
  readonly wait: boolean;
  readonly source?: string | undefined;
  readonly deadlineMs: number;
}

export async function runReinit(
  agent: AgentClient,
  node: string,
  options: ReinitOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readInformedView(agent);
  checkReinit(view, node);
  const { source } = options;
  const why = source === undefined ? null : whyNotCloneSource(view, node, source);
  if (why !== null) throw new CliError("not-copyable", why, cloneSourceHint);
  const args = source === undefined ? { node } : { node, source };
  if (options.dryRun) await whenReachable(node, terminal, () => dryRun(agent, "reinit", args));
  const what = `discard the data of ${node} and clone it from ${describeCloneSource(source, hasRepository(view))}`;
  warnOfCommits(view, terminal, { rebuilt: [node] });
  if (!(await isAgreed(terminal, what, options))) return;
  const before = await whenReachable(node, terminal, async () => {
    const { self } = await agent.call("nodeView", { node });
    terminal.print(await agent.call("reinit", args));
    return self;
  });
  const lateStart = mayBeFailing(before) ? await repeatUntilBegun(agent, args) : null;
  if (!options.wait) return;
  const after = await waitForRestart(agent, node, lateStart ?? before.postmasterStartTime, options.deadlineMs);
  if (after.self.rejoinGivenUp === true) {
    const message = `the re-clone failed: node "${node}" was restarted with its old data`;
    throw new CliError("not-copyable", message, "See that node's log for the cause.", exitCodes.failed);
  }
  terminal.print(`${node} was re-cloned and ${awaitsTransaction(after) ? withoutConnectionsText : "is streaming"}`);
}

/** Longer than an attempt to start a server and the pause after it. */
const agentGapMs = 15_000;
const retryMs = 250;

/** A node whose server cannot start has no agent during each attempt. @throws CliError */
async function whenReachable<T>(node: string, terminal: Terminal, ask: () => Promise<T>): Promise<T> {
  const isAbsent = (error: unknown): error is CliError =>
    error instanceof CliError && ["unreachable", "starting"].includes(error.code);
  const onRetry = (_: Error, isFirst: boolean) => {
    if (isFirst) terminal.note(`waiting for the agent of node "${node}"`);
  };
  return retry(ask, { pauseMs: retryMs, deadlineMs: agentGapMs, isTemporary: isAbsent, onRetry }).catch(
    (error: unknown) => {
      throw isAbsent(error) ? new CliError(error.code, error.message, wayWithoutAgent(node), error.exitCode) : error;
    },
  );
}

function mayBeFailing({ state }: NodeView["self"]): boolean {
  return state === "stopped" || state === "starting" || state === "unreachable";
}

/**
 * The agent of a failing server exits before each attempt, and forgets a request that it has not stored by then.
 * @returns the start time of a server that was only starting, as after a switchover, and must not be taken for the re-cloned one
 */
async function repeatUntilBegun(agent: AgentClient, args: { node: string; source?: string }): Promise<string | null> {
  const deadline = new Deadline(agentGapMs);
  let wasAbsent = false;
  while (!deadline.passed) {
    try {
      const { self } = await agent.call("nodeView", { node: args.node });
      // A small database can be re-cloned entirely while no agent answers.
      if (!mayBeFailing(self)) return wasAbsent ? null : self.postmasterStartTime;
      if (self.state === "stopped") await agent.call("reinit", args);
    } catch (error) {
      // The agent is absent, or has just begun the re-clone.
      if (!(error instanceof CliError)) throw error;
      wasAbsent = true;
    }
    await sleep(retryMs);
  }
  return null;
}

function wayWithoutAgent(node: string): string {
  return `Start the service on ${node}, and run this again. If its agent cannot run, stop the service, move the data directory aside and start the service, which clones the node again.`;
}

function checkReinit(view: NodeView, node: string): void {
  const { name, role } = serverNamed(view, node);
  if (name !== view.primary) return;
  throw new CliError(
    "is-primary",
    `${node} is the primary and cannot be re-cloned`,
    role !== "stopped"
      ? "Switch over to another node first: pg_replica switchover."
      : 'Its server accepts no writes, so wait for the failover, or run "pg_replica failover" first.',
  );
}
