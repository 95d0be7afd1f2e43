/** Periodic garbage collection, which keeps the agent small while it runs for months beside a database. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** A collection takes about 25 ms, or twice that on a busy machine, which is too short to affect a lease. */
export const collectEveryMs = 5 * 60_000;

/** Returns a function that runs a full collection. By itself, V8 would first let a heap of this size double. */
export function garbageCollector(): () => void {
  setFlagsFromString("--expose-gc");
  // The current context was created before the flag was set, so it has no `gc`.
  const collect: unknown = runInNewContext("gc");
  if (typeof collect !== "function") throw new Error("V8's garbage collector is not accessible");
  return () => collect();
}
