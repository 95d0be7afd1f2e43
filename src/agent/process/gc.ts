/** Keeps the agent small: it runs for months beside a database. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Each time takes some 25 ms, and twice as long on a busy machine: too short for any lease to notice. */
export const collectEveryMs = 5 * 60_000;

/** V8 lets a heap of this size double before it looks at all of it by itself. @returns what has it done now */
export function garbageCollector(): () => void {
  setFlagsFromString("--expose-gc");
  // This context was made before the flag was set.
  const collect: unknown = runInNewContext("gc");
  if (typeof collect !== "function") throw new Error("V8 gives no access to its garbage collector");
  return () => collect();
}
