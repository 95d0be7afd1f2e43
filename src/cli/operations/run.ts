/** Has the cluster run an operation, or runs its steps in this process if the cluster has no secret. */
import { userInfo } from "node:os";
import { isDeepStrictEqual } from "node:util";
import { systemClock } from "../../agent/adapters/system-clock.js";
import type { CommandName } from "../../agent/api/table.js";
import { advance } from "../../agent/operations/advance.js";
import type { StepContext } from "../../agent/steps/step.js";
import { afterStepCommand, isActive, newOperation, nextOperationId } from "../../control/operations/progress.js";
import { definitionOf } from "../../control/state/operations/kinds.js";
import type { Operation, Plan } from "../../control/state/operations/record.js";
import type { NodeView } from "../../control/view/node-view.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { propose } from "../client/propose.js";
import { CliError } from "../errors.js";
import { switchoverProgress } from "../output/switchover-progress.js";
import type { Terminal } from "../output/terminal.js";
import { follow } from "./follow.js";
import { progressPrinter, requireSuccess } from "./progress.js";

/** @throws CliError unless the operation succeeds */
export async function runOperation(agent: AgentClient, plan: Plan, terminal: Terminal): Promise<void> {
  const id = await startOperation(agent, plan, terminal).catch((error: unknown) => {
    if (error instanceof CliError && error.code === "not-authenticated" && definitionOf(plan).runsInCli) return null;
    throw error;
  });
  if (id !== null) return requireSuccess(await follow(agent, id, plan.timeoutMs, terminal, progressPrinter(terminal)));
  terminal.note("the cluster has no secret, so this stops if the command is interrupted");
  requireSuccess(await runHere(agent, plan, terminal));
}

/** Returns the operation's ID. */
export async function startOperation(agent: AgentClient, plan: Plan, terminal: Terminal): Promise<number> {
  const id = nextOperationId(await readView(agent));
  const isOurs = (operation: Operation) => operation.id === id && isDeepStrictEqual(operation.plan, plan);
  const isDone = async () => (await readView(agent)).operations?.some(isOurs) === true;
  const args = { id, plan, user: userName() };
  await propose(agent, "startOperation", args, { deadlineMs: plan.timeoutMs, terminal, isDone });
  terminal.note(`operation ${id} has started, and continues if this command is interrupted`);
  return id;
}

async function runHere(agent: AgentClient, plan: Plan, terminal: Terminal): Promise<Operation> {
  const print = progressPrinter(terminal);
  const context = localContext(agent, switchoverProgress(terminal));
  let operation = newOperation(1, plan, "", Date.now());
  for (print(operation); isActive(operation); print(operation)) {
    const entry = await advance(operation, context);
    const next = entry && afterStepCommand(operation, entry, Date.now());
    if (next === null) throw new Error("a step returned an entry that does not apply");
    operation = next;
  }
  return operation;
}

/** The context for steps that run in this process. */
export function localContext(agent: AgentClient, onView?: (view: NodeView) => void): StepContext {
  return {
    clock: systemClock,
    isObsolete: () => false,
    call: async (command, args) => {
      const result = await agent.call(command as CommandName, args);
      if (command === "view") onView?.(result as NodeView);
      return result;
    },
  };
}

/** Undefined for a user ID without a name, as in a container. */
export function userName(): string | undefined {
  try {
    return process.env.SUDO_USER || userInfo().username;
  } catch {
    return undefined;
  }
}
