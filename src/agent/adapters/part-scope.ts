/** Traces an error that nothing has handled to the optional part whose promise, timer or socket it came from. */

import { AsyncLocalStorage } from "node:async_hooks";
import type { OptionalPart } from "../runtime/containment.js";

export const partScope = new AsyncLocalStorage<OptionalPart | undefined>();

/** Call from the handler of an uncaught exception or unhandled rejection. Returns false if the error is the core's. */
export function suspendFailedPart(error: unknown): boolean {
  const part = partScope.getStore();
  part?.fail(error);
  return part !== undefined;
}
