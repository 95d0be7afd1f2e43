/** A container waits for the others without a limit, because nobody is there to run a command again. */
import { retry } from "../client/retry.js";
import { describeError, exitCodeOf, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

/** Repeats `attempt` until it succeeds, or fails in a way that needs an operator. */
export function untilDone<T>(terminal: Terminal, attempt: () => Promise<T>): Promise<T> {
  return retry(attempt, {
    pauseMs: 2000,
    longestPauseMs: 60_000,
    isTemporary: (error) => exitCodeOf(error) !== exitCodes.refused,
    onRetry: (error) => terminal.note(`${describeError(error)}; trying again`),
  });
}
