/** What an agent and a task exchange: one request, then lines of progress, then one outcome. All are JSON. */
import { AgentError, CommandError } from "../../errors.js";
import type { Tasks } from "./table.js";

/** The first argument of a task's process. */
export const taskWord = "agent-task";

export interface TaskOptions {
  /** Aborts the task's own signal. The call settles when the task has ended. */
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: ((value: unknown) => void) | undefined;
  /** For short tasks that come in a series, and that leave nothing running when they succeed. They may share a process. */
  readonly isInSeries?: boolean;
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
  readonly stateDir: string;
  /** If true, the process waits for another request after a result. */
  readonly isInSeries: boolean;
}

export interface TaskMessage {
  readonly type: "progress" | "result" | "error";
  readonly value?: unknown;
}

/** Delivers a request, and resolves with the last message. */
export type TaskRunner = (request: TaskRequest, options: TaskOptions) => Promise<TaskMessage>;

/** These keep their class, because the agent treats them specially. */
const errorClasses = [AgentError, CommandError];

export function taskCaller(runner: TaskRunner, bindir: string, stateDir: string): RunTask {
  return async (name, input, options = {}): Promise<never> => {
    options.signal?.throwIfAborted();
    const { type, value } = await runner(
      { name, input, bindir, stateDir, isInSeries: options.isInSeries === true },
      options,
    );
    if (type === "result") return value as never;
    const error = Object.assign(new Error(), value);
    const known = errorClasses.find((errorClass) => new errorClass("", "").name === error.name);
    throw known === undefined ? error : Object.setPrototypeOf(error, known.prototype);
  };
}
