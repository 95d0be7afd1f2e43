/** Handles the exceptions of the core's periodic checks of the local server. None may end the agent, which a failover needs. */

import { describeError } from "../../control/errors.js";
import type { NodeContext } from "../context.js";
import type { Containment } from "../runtime/containment.js";
import { Problems } from "../runtime/logger.js";

type ServerJobOptions = Pick<NodeContext, "log" | "clock"> & { readonly containment: Pick<Containment, "part"> };

/** Logs a failure of the server or its files, and reports any other exception as a bug. Either way, `job` runs again on time. */
export function serverJob({ log, clock, containment }: ServerJobOptions, job: () => void): () => void {
  const problems = new Problems(log, clock.now);
  return () => {
    try {
      job();
    } catch (error) {
      if (isExpected(error)) problems.warn(`could not check the local server: ${describeError(error)}`);
      else containment.part("a check of the local server").fail(error);
    }
  };
}

/** System errors and our own have a code. So do the errors with which Node.js rejects an argument, which are bugs. */
function isExpected(error: unknown): boolean {
  return error instanceof Error && "code" in error && !String(error.code).startsWith("ERR_");
}
