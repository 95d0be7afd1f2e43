/**
 * Lets a client say until when a change may start. A request can wait in a browser, in the network or on a paused host for minutes,
 * and to close the connection does not take it back.
 */

import type { Dispatch } from "./commands.js";
import { BodyError } from "./errors.js";
import type { RequestHead } from "./responses.js";

/** Returns a `dispatch` that throws a `BodyError` instead of starting the request's first command too late. */
export function withDeadline({ headers }: RequestHead, dispatch: Dispatch, wallMs = Date.now): Dispatch {
  const deadline = headers.get("start-before");
  let hasStarted = false;
  return (...args) => {
    if (deadline !== null && !hasStarted) {
      if (!/^\d{1,15}$/.test(deadline)) throw new BodyError(400, "Start-Before must be in milliseconds since 1970");
      // Browsers repeat a request that gets 408.
      if (wallMs() > Number(deadline))
        throw new BodyError(412, "the request arrived too late, and nothing was changed");
    }
    hasStarted = true;
    return dispatch(...args);
  };
}
