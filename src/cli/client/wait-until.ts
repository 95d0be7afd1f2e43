/** Polls a condition until it holds or a deadline passes. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";

/** Returns true if the condition holds. Otherwise returns false, or returns or throws the reason. */
export type Predicate = () => boolean | string | Promise<boolean | string>;

/** The time between two attempts, which may depend on how long the wait has lasted. */
export type Pause = number | ((waitedMs: number) => number);

/** `why` is the predicate's last reason, or "" if it gave none. */
export type WaitResult = { readonly kind: "met" } | { readonly kind: "timed-out"; readonly why: string };

/** @param advancedAtMs the deadline counts from this value of `performance.now()`, if it is after the start */
export async function waitUntil(
  deadlineMs: number,
  pause: Pause,
  predicate: Predicate,
  advancedAtMs = () => 0,
): Promise<WaitResult> {
  const startedMs = performance.now();
  for (;;) {
    const outcome = await Promise.resolve()
      .then(predicate)
      .catch((error: unknown) => describeError(error));
    if (outcome === true) return { kind: "met" };
    const waitedMs = performance.now() - Math.max(startedMs, advancedAtMs());
    if (waitedMs >= deadlineMs) return { kind: "timed-out", why: outcome === false ? "" : outcome };
    await sleep(typeof pause === "number" ? pause : pause(waitedMs));
  }
}
