// The only polling loop of the tests, the chaos runs and the benchmarks.
import { type Pause, waitUntil } from "../../src/cli/client/wait-until.js";

/** What a probe returns while its condition does not hold. A string describes what it found instead. */
type NotYet = false | null | undefined | string;

/**
 * Probes take much of the CPU time of a test, so a long wait slows down. Undefined outside the test runner, because a
 * benchmark measures how long it has waited.
 */
export const backOff =
  process.env.PG_REPLICA_TEST_BACKS_OFF === undefined
    ? undefined
    : (waitedMs: number) => Math.min(40 + waitedMs / 3, 300);

/** A probe that runs a command would keep a processor busy, so the pause is as long as the probe, up to this limit. */
const longestPauseMs = 1000;

/** A probe throws this when its condition can no longer come true. */
export class Hopeless extends Error {}

/**
 * Calls `probe` until it returns true or another value, and returns that. An exception counts as "not yet".
 * @param what completes "waiting for"
 * @throws Error that names the condition and what the probe last found
 */
export async function waitFor<T>(
  what: string,
  probe: () => T | Promise<T>,
  timeoutMs = 60_000,
  pause?: Pause,
): Promise<Exclude<T, NotYet>> {
  let found: T | Hopeless | undefined;
  let probedMs = 0;
  const defaultPause = (waitedMs: number) =>
    backOff === undefined ? 25 : Math.max(backOff(waitedMs), Math.min(performance.now() - probedMs, longestPauseMs));
  const wait = await waitUntil(timeoutMs, pause ?? defaultPause, async () => {
    probedMs = performance.now();
    try {
      found = await probe();
    } catch (error) {
      if (!(error instanceof Hopeless)) throw error;
      found = error;
    }
    return typeof found === "string" ? found : found !== false && found !== null && found !== undefined;
  });
  if (found instanceof Hopeless) throw new Error(`gave up waiting for ${what}: ${found.message}`);
  if (wait.kind === "met") return found as Exclude<T, NotYet>;
  throw new Error(`timed out after ${timeoutMs} ms waiting for ${what}${wait.why && `; last seen: ${wait.why}`}`);
}

/** Waits until a text matches. Use it for logs, which pass through a relay, and for whatever a node learns from another. */
export async function waitForText(read: () => string | Promise<string>, pattern: RegExp): Promise<void> {
  await waitFor(`a text that matches ${pattern}`, async () => {
    const text = await read();
    return pattern.test(text) || text.slice(-2000);
  });
}
