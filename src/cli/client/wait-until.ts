/** Polls a condition until it holds or a deadline passes. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";

/** Returns true if the condition holds. Otherwise returns false, or returns or throws the reason. */
export type Predicate = () => boolean | string | Promise<boolean | string>;

/**
 * @param progress read after each poll; the time starts again whenever it has a new value other than null
 * @returns null if the condition held in time, otherwise the last reason ("" if there was none)
 */
export async function missingAfter(
  deadlineMs: number,
  pollMs: number,
  predicate: Predicate,
  progress: () => string | null = () => null,
): Promise<string | null> {
  let untilMs = performance.now() + deadlineMs;
  let reached: string | null = null;
  for (;;) {
    const outcome = await Promise.resolve()
      .then(predicate)
      .catch((error: unknown) => describeError(error));
    if (outcome === true) return null;
    const position: string | null = progress() ?? reached;
    if (position !== reached) untilMs = performance.now() + deadlineMs;
    reached = position;
    if (performance.now() >= untilMs) return outcome === false ? "" : outcome;
    await sleep(pollMs);
  }
}
