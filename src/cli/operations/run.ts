/** Has the cluster run an operation, or runs its steps in this process if the cluster cannot. */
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
  const id = nextOperationId(await readView(agent));
  const obstacle = await start(agent, id, plan, terminal);
  if (obstacle === null) {
    terminal.note(started(id));
    requireSuccess(await follow(agent, id, plan.timeoutMs, terminal, progressPrinter(terminal)));
  } else {
    terminal.note(`${obstacle}, so this stops if the command is interrupted`);
    requireSuccess(await runHere(agent, plan, terminal));
  }
}

/** For a kind that does not run in the CLI. Returns the operation's ID. */
export async function startOperation(agent: AgentClient, plan: Plan, terminal: Terminal): Promise<number> {
  const id = nextOperationId(await readView(agent));
  await start(agent, id, plan, terminal);
  terminal.note(started(id));
  return id;
}

const started = (id: number) => `operation ${id} has started, and continues if this command is interrupted`;

/** Returns why the cluster cannot run operations, or null if this one has started. */
async function start(agent: AgentClient, id: number, plan: Plan, terminal: Terminal): Promise<string | null> {
  const isOurs = (operation: Operation) => operation.id === id && isDeepStrictEqual(operation.plan, plan);
  const isDone = async () => (await readView(agent)).operations?.some(isOurs) === true;
  try {
    await propose(
      agent,
      "startOperation",
      { id, plan, user: userName() },
      { deadlineMs: plan.timeoutMs, terminal, isDone },
    );
    return null;
  } catch (error) {
    const code = error instanceof CliError && definitionOf(plan).runsInCli ? error.code : "";
    if (code === "unknown-command" || code === "old-member") return "not every node is known to run pg_replica 0.4.0";
    if (code === "not-authenticated") return "the cluster has no secret";
    throw error;
  }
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
