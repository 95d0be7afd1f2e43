/** Whether a dead server's backends are all known to have ended, by the word of the supervisor that killed them. */
import { type Clock, waitUntil } from "../runtime/clock.js";

/** A little more than the supervisor takes when there is no lease to wait for. */
const shortestWaitMs = 1000;
const pollMs = 2;

/**
 * A backend that is writing to a slow disk ends late. Giving its end up before the lease would have run out shortens
 * nothing: the others wait for that moment then.
 */
export async function provenEnd(clock: Clock, told: () => boolean | null, leaseRemainingMs: number): Promise<boolean> {
  await waitUntil(clock, () => told() !== null, Math.max(shortestWaitMs, leaseRemainingMs), pollMs);
  return told() === true;
}
