/** `switchover --scheduled` and `flush`: a switchover for later, and taking it back. */
import { type AgentClient, readView } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { checkRequest } from "./failover.js";
import { dryRun } from "./preflight.js";

export interface ScheduleOptions extends ChangeOptions {
  readonly candidate: string | null;
  /** As in 2030-01-31T03:00:00+01:00. */
  readonly at: string;
}

export async function runSchedule(agent: AgentClient, options: ScheduleOptions, terminal: Terminal): Promise<void> {
  const { at } = options;
  const view = await readView(agent);
  checkRequest(view, { kind: "switchover", candidate: options.candidate });
  if (options.dryRun) await dryRun(agent, "schedule", { target: options.candidate, at }, terminal);
  const what = `switch over from ${view.primary} to ${options.candidate ?? "the most advanced standby"} at ${at}`;
  if (!(await isAgreed(terminal, what, options))) return;
  terminal.print(String(await agent.call("schedule", { target: options.candidate, from: view.primary, at })));
}

export async function runFlush(agent: AgentClient, options: ChangeOptions, terminal: Terminal): Promise<void> {
  const { scheduled } = await readView(agent);
  if (scheduled === null) {
    throw new CliError("not-scheduled", "no switchover is scheduled", "", exitCodes.refused);
  }
  if (options.dryRun) await dryRun(agent, "unschedule", {}, terminal);
  const what = `take back the switchover that is scheduled for ${new Date(scheduled.atMs).toISOString()}`;
  if (!(await isAgreed(terminal, what, options))) return;
  terminal.print(String(await agent.call("unschedule")));
}
