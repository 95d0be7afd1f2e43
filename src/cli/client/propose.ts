/** Sends a change to an agent while the cluster may be electing a leader. */

import type { ArgsOf, CommandName } from "../../agent/api/table.js";
import { describeError } from "../../control/errors.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { AgentClient } from "./agent-client.js";
import { retry } from "./retry.js";

const retryMs = 100;

export interface RetryOptions {
  readonly deadlineMs: number;
  readonly terminal: Terminal;
  readonly isDone: () => Promise<boolean>;
}

/** Errors after which the outcome is unknown: the leader changed, or the request itself stopped the agent. */
const lostCodes: ReadonlySet<string> = new Set(["lost", "no-leader", "no-answer"]);

/** Repeats a request whose outcome is unknown, unless `isDone` shows that it took effect. */
export async function propose<N extends CommandName>(
  agent: AgentClient,
  command: N,
  args: ArgsOf<N>,
  { deadlineMs, terminal, isDone }: RetryOptions,
): Promise<unknown> {
  let isRepeated = false;
  const isLost = (error: unknown) =>
    error instanceof CliError && (lostCodes.has(error.code) || (isRepeated && error.code === "no-agent"));
  const attempt = () =>
    agent.call(command, args).catch(async (error: unknown) => {
      // If the agent is unreachable, the next attempt reports that.
      if ((isLost(error) || isRepeated) && (await isDone().catch(() => false))) return "it is under way";
      throw error;
    });
  const onRetry = (error: Error) => {
    if (!isRepeated)
      terminal.note(`${describeError(error)}; trying again for up to ${Math.round(deadlineMs / 1000)} s`);
    isRepeated = true;
  };
  return retry<unknown>(attempt, { pauseMs: retryMs, deadlineMs, isTemporary: isLost, onRetry });
}
