/** `operation cancel`. */
import { describeStatus, isActive, operationName } from "../../control/operations/progress.js";
import { type AgentClient, readInformedView, readView } from "../client/agent-client.js";
import { dryRun } from "../client/preflight.js";
import { propose } from "../client/propose.js";
import { printable } from "../output/formats.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { follow } from "./follow.js";
import { userName } from "./run.js";
import { operationIn } from "./show.js";

/** Waits until the operation has ended. @param wanted undefined for the newest */
export async function runCancel(
  agent: AgentClient,
  wanted: number | undefined,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const operation = operationIn(await readInformedView(agent), wanted);
  const { id, plan, status } = operation;
  const name = operationName(operation);
  if (options.dryRun || !isActive(operation)) await dryRun(agent, "cancelOperation", { id });
  const dismissed = status === "failed" ? "failure" : status === "succeeded" ? "warning" : null;
  if (!(await isAgreed(terminal, `${dismissed ? `dismiss the ${dismissed} of` : "cancel"} ${name}`, options))) return;
  const isDone = async () => operationIn(await readView(agent), id).canceledBy !== undefined;
  await propose(agent, "cancelOperation", { id, user: userName() }, { deadlineMs: plan.timeoutMs, terminal, isDone });
  if (dismissed !== null) terminal.print(`the ${dismissed} of ${name} was dismissed`);
  else terminal.print(printable(`${name} ${describeStatus(await follow(agent, id, plan.timeoutMs, terminal))}`));
}
