/** What a task of an operation is, and what it may use. */

import type { AgentConfig } from "../../../control/config/agent-config.js";
import type { Facts } from "../../../control/state/operations/record.js";
import type { TaskCall } from "../../environment.js";

export interface StepTaskContext extends TaskCall {
  /** This node's settings, as of the server's last run. */
  readonly config: AgentConfig;
  /** Aborted when the step is over or the agent has exited. */
  readonly signal: AbortSignal;
  /** Shown to the operator. It must not contain a secret. */
  progress(text: string): void;
  log(level: "info" | "warning", message: string): void;
}

/**
 * A task can be killed at any point and is then run again, so it must begin by removing or resuming earlier work. An error's
 * `code` and `hint` reach the operator.
 */
export type StepTask = (context: StepTaskContext) => Promise<Facts | undefined>;

export type StepTasks = Readonly<Record<string, StepTask>>;
