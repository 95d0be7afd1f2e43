/** `switchover --scheduled`, and `flush`, which cancels scheduled operations. */

import { type AgentClient, memberNamed, readInformedView } from "../client/agent-client.js";
import { dryRun, warnOfCommits } from "../client/preflight.js";
import { CliError, exitCodes } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { checkRequest } from "./failover.js";
import { emptiesUnlogged, warnOfUnloggedData } from "./unlogged.js";

export interface ScheduleOptions extends ChangeOptions {
  readonly candidate: string | null;
  /** As in 2030-01-31T03:00:00+01:00. */
  readonly at: string;
}

export async function runSchedule(agent: AgentClient, options: ScheduleOptions, terminal: Terminal): Promise<void> {
  const { at } = options;
  const view = await readInformedView(agent);
  checkRequest(view, { kind: "switchover", candidate: options.candidate });
  if (options.dryRun) await dryRun(agent, "schedule", { target: options.candidate, at, warned: true });
  warnOfCommits(view, terminal, { successor: options.candidate });
  await warnOfUnloggedData(agent, terminal);
  // Ask about unlogged tables even if they are empty now, because nobody can be asked when the switchover is due.
  const what = `switch over from ${view.primary} to ${options.candidate ?? "the most advanced standby"} at ${at}${emptiesUnlogged}`;
  if (!(await isAgreed(terminal, what, options))) return;
  terminal.print(await agent.call("schedule", { target: options.candidate, from: view.primary, at, warned: true }));
}

export async function runFlush(agent: AgentClient, options: ChangeOptions, terminal: Terminal): Promise<void> {
  const { scheduled } = await readInformedView(agent);
  if (scheduled === null) {
    throw new CliError("not-scheduled", "no switchover is scheduled", "", exitCodes.refused);
  }
  if (options.dryRun) await dryRun(agent, "unschedule", {});
  const what = `cancel the switchover scheduled for ${new Date(scheduled.atMs).toISOString()}`;
  if (!(await isAgreed(terminal, what, options))) return;
  terminal.print(await agent.call("unschedule"));
}

/** @param node null for every node that has a scheduled restart */
export async function runFlushRestarts(
  agent: AgentClient,
  node: string | null,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readInformedView(agent);
  const members = node === null ? view.members : [memberNamed(view, node)];
  const names = members.filter(({ scheduledRestart }) => scheduledRestart !== undefined).map(({ name }) => name);
  if (names.length === 0) throw new CliError("not-scheduled", "no restart is scheduled", "", exitCodes.refused);
  if (!(await isAgreed(terminal, `cancel the scheduled restart of ${names.join(", ")}`, options))) return;
  for (const name of names) terminal.print(await agent.call("unscheduleRestart", { node: name }));
}
