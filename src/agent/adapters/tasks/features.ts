/** What a task is, and how an optional feature adds its own. */
import { Seam } from "../../../control/values/seam.js";
import type { StepTasks } from "./step-context.js";

export interface TaskContext {
  /** Aborted when the caller cancels the task, or the agent exits. */
  readonly signal: AbortSignal;
  /** Passes a JSON value to the caller's `onProgress`. */
  readonly progress: (value: unknown) => void;
}

/** The input and the result travel as JSON. A task limits its own waits. */
export type Task = (input: never, context: TaskContext) => Promise<unknown>;

export interface FeatureTasks {
  readonly tasks: Readonly<Record<string, Task>>;
  /** By the kind of operation. */
  readonly stepTasks?: Readonly<Record<string, StepTasks>>;
}

export const taskFeatures = new Seam<() => Promise<FeatureTasks>>();

export function loadFeatureTasks(): Promise<FeatureTasks[]> {
  return Promise.all(taskFeatures.parts.map((load) => load()));
}
