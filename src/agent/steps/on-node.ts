/** Lets a step have a task run on a node. */
import type { Facts } from "../../control/state/operations/record.js";
import type { TaskStatus } from "./node-tasks.js";
import { isNotYet, notYet, OperationError, poll, type RunContext } from "./step.js";

export interface TaskOrder {
  readonly node: string;
  readonly name: string;
  readonly input?: Facts;
  /** How long the node may be unreachable or refuse the task. Default: the plan's limit. The task limits its own waits. */
  readonly silenceMs?: number;
}

/**
 * Resolves with the task's result.
 * @throws OperationError if the task fails or the node does not run it
 */
export async function onNode<T extends Facts>(context: RunContext, order: TaskOrder): Promise<T> {
  const { node, name, input = {}, silenceMs = context.operation.plan.timeoutMs } = order;
  const args = { node, name, input, step: context.id, isRollback: context.operation.status === "canceling" };
  let answers = 0;
  const seen = await poll(context, { ms: silenceMs, node, progress: () => String(answers), everyMs: 20 }, async () => {
    const status = (await context.call("runTask", args)) as TaskStatus;
    answers += 1;
    return "progress" in status ? notYet(status.progress) : status;
  });
  if (isNotYet(seen)) {
    const message = `node "${node}" did not run the task "${name}" for ${silenceMs} ms: ${seen.why}`;
    throw new OperationError("timeout", message, "See that node's log.");
  }
  if ("result" in seen) return seen.result as T;
  const { code, message, hint, isRefusal } = seen.failure;
  throw new OperationError(code, `node "${node}": ${message}`, hint, isRefusal);
}
