/** Polls a condition until it holds or a deadline passes. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";

/** Returns true if the condition holds. Otherwise returns false, or returns or throws the reason. */
export type Predicate = () => boolean | string | Promise<boolean | string>;

/** Returns null if the condition held in time, otherwise the last reason ("" if there was none). */
export async function missingAfter(deadlineMs: number, pollMs: number, predicate: Predicate): Promise<string | null> {
  const untilMs = performance.now() + deadlineMs;
  for (;;) {
    const outcome = await Promise.resolve()
      .then(predicate)
      .catch((error: unknown) => describeError(error));
    if (outcome === true) return null;
    if (performance.now() >= untilMs) return outcome === false ? "" : outcome;
    await sleep(pollMs);
  }
}
