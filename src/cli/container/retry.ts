/** A container waits for the others without a limit, because nobody is there to run a command again. */
import { setTimeout as sleep } from "node:timers/promises";
import { describeError, exitCodeOf, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

const longestPauseMs = 60_000;

/** Repeats `attempt` until it succeeds, or fails in a way that needs an operator. */
export async function untilDone<T>(terminal: Terminal, attempt: () => Promise<T>): Promise<T> {
  for (let pauseMs = 2000; ; pauseMs = Math.min(2 * pauseMs, longestPauseMs)) {
    try {
      return await attempt();
    } catch (error) {
      if (exitCodeOf(error) === exitCodes.refused) throw error;
      terminal.note(`${describeError(error)}; trying again`);
      await sleep(pauseMs);
    }
  }
}
