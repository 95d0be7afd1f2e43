/** Follows an operation that the agents run. */

import { setTimeout as sleep } from "node:timers/promises";
import { isActive } from "../../control/operations/progress.js";
import type { Operation } from "../../control/state/operations/record.js";
import { pollPauseMs } from "../../control/values/backoff.js";
import { isUnable, unableBecause } from "../../control/values/unable.js";
import { whyNoQuorum } from "../../control/view/progress.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import { switchoverProgress } from "../output/switchover-progress.js";
import type { Terminal } from "../output/terminal.js";
import { taskProgress } from "./progress.js";

/**
 * Returns the final record.
 * @param timeoutMs how long the agent may be away, as it is while its own server restarts, or without a majority
 * @param onRecord called with each version of the record
 * @param isPaused makes this return a record that is not final
 */
export async function follow(
  agent: AgentClient,
  id: number,
  timeoutMs: number,
  terminal: Terminal,
  onRecord?: (operation: Operation) => void,
  isPaused?: (operation: Operation) => boolean,
): Promise<Operation> {
  const showSwitchover = switchoverProgress(terminal);
  const showTasks = taskProgress(terminal);
  const startedMs = performance.now();
  for (let untilMs = startedMs + timeoutMs; ; await sleep(pollPauseMs(performance.now() - startedMs))) {
    const view = await readView(agent).catch(unableBecause);
    let problem = isUnable(view) ? view.why : `the node ${whyNoQuorum(view)}`;
    if (!isUnable(view)) {
      const operation = view.operations?.find((operation) => operation.id === id);
      if (operation === undefined) problem = "the node does not know it";
      else {
        onRecord?.(operation);
        if (!isActive(operation) || isPaused?.(operation)) return operation;
        showSwitchover(view);
        showTasks(view);
        if (view.quorum) untilMs = performance.now() + timeoutMs;
      }
    }
    if (performance.now() < untilMs) continue;
    throw new CliError(
      "timeout",
      `could not follow operation ${id} for ${timeoutMs} ms: ${problem}`,
      `It may still be in progress. Run "pg_replica operation show ${id}" on another node, and see this node's log.`,
      exitCodes.failed,
    );
  }
}
