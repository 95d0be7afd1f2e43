/** Waits for proof that all backends of a crashed server have exited, normally from the supervisor that killed them. */
import { type Clock, waitUntil } from "../runtime/clock.js";

/** A little more than the supervisor takes when there is no lease to wait for. */
const shortestWaitMs = 1000;
const pollMs = 2;

/**
 * Returns true if the exit is confirmed. A backend that is writing to a slow disk exits late. Giving up before the
 * lease expires would save no time, because without a release the other nodes wait for the expiry anyway.
 */
export async function provenEnd(clock: Clock, told: () => boolean | null, leaseRemainingMs: number): Promise<boolean> {
  await waitUntil(clock, () => told() !== null, Math.max(shortestWaitMs, leaseRemainingMs), pollMs);
  return told() === true;
}
