/** What an agent and a task exchange: one request, then lines of progress, then one outcome. All are JSON. */
import { describeError } from "../../../control/errors.js";
import { AgentError, CommandError } from "../../errors.js";
import type { Task, TaskContext } from "./features.js";
import type { Tasks } from "./table.js";

export interface TaskOptions {
  /** Aborts the task's own signal. The call settles when the task has ended. */
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: ((value: unknown) => void) | undefined;
}

/** @throws the task's error with its name, message and plain fields, or an AgentError if its process failed */
export type RunTask = <Name extends keyof Tasks>(
  name: Name,
  input: Parameters<Tasks[Name]>[0],
  options?: TaskOptions,
) => Promise<Awaited<ReturnType<Tasks[Name]>>>;

export interface TaskRequest {
  readonly name: string;
  readonly input: unknown;
  /** The directory of the server's programs, or "" on a node without a server. */
  readonly bindir: string;
}

export interface TaskMessage {
  readonly type: "progress" | "result" | "error";
  readonly value?: unknown;
}

/** Delivers a request, and resolves with the last message. */
export type TaskRunner = (request: TaskRequest, options: TaskOptions) => Promise<TaskMessage>;

/** These keep their class, because the agent treats them specially. */
const errorClasses = [AgentError, CommandError];

export function taskCaller(runner: TaskRunner, bindir: string): RunTask {
  return async (name, input, options = {}): Promise<never> => {
    options.signal?.throwIfAborted();
    const { type, value } = await runner({ name, input, bindir }, options);
    if (type === "result") return value as never;
    const error = Object.assign(new Error(), value);
    const known = errorClasses.find((errorClass) => new errorClass("", "").name === error.name);
    throw known === undefined ? error : Object.setPrototypeOf(error, known.prototype);
  };
}

/** Runs a task of `table`. Never rejects. */
export async function perform(
  table: Readonly<Record<string, Task>>,
  { name, input }: TaskRequest,
  context: TaskContext,
): Promise<TaskMessage> {
  try {
    const task = table[name];
    if (task === undefined) throw new Error(`task "${name}" does not exist`);
    return { type: "result", value: await task(input as never, context) };
  } catch (error) {
    const fields = Object.entries(error instanceof Error ? error : {}).filter(([, value]) => typeof value !== "object");
    const named = { name: error instanceof Error ? error.name : "Error", message: describeError(error) };
    return { type: "error", value: { ...Object.fromEntries(fields), ...named } };
  }
}
