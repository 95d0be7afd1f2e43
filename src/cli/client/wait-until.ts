/** Waiting for something that can say what it lacks. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";

/** Gives false or, better, a sentence that says what is missing; an error counts as such. */
export type Predicate = () => boolean | string | Promise<boolean | string>;

/** @returns null when `predicate` has given true; otherwise what was missing last, "" when it did not say */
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
