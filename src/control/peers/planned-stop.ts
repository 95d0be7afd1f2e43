/** Remembers why a member has stopped its server, until the server is back. The member's next agent no longer knows. */

import type { Millis } from "../../raft/types.js";
import type { Gossip } from "./gossip.js";

export interface PlannedStop {
  readonly purpose: NonNullable<Gossip["stopsFor"]>;
  /** When the member last got further with it, by the receiver's clock. */
  readonly advancedAtMs: Millis;
}

/** @param before the member's previous gossip, and what was remembered with it */
export function notePlannedStop(
  before: { readonly gossip: Gossip; readonly plannedStop?: PlannedStop | undefined } | undefined,
  { stopsFor, role, state, rejoinPercent }: Gossip,
  now: Millis,
): PlannedStop | undefined {
  const known = before?.plannedStop;
  // A shutdown has time limits of its own.
  if (stopsFor !== undefined && (state === "stopping" || before?.gossip.stopsFor !== stopsFor))
    return { purpose: stopsFor, advancedAtMs: now };
  if (known === undefined || role === "primary" || state === "streaming") return undefined;
  return rejoinPercent === before?.gossip.rejoinPercent ? known : { ...known, advancedAtMs: now };
}
