/** An agent that has just started knows too little to judge an operator's command. */

import type { NodeId } from "../../raft/types.js";
import type { GossipTable } from "../peers/gossip.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

export interface StartupWaitOptions {
  readonly clock: Clock;
  readonly driver: { readonly state: { readonly members: ReadonlyArray<{ readonly id: NodeId }> } };
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly peerStatus: Pick<GossipTable, "isNew" | "isAlive">;
}

/** Who asks waits for 30 s in all, and `primary-health.ts` may take the rest. */
const patienceMs = 5000;

/**
 * Until it has caught up with the log and heard of every member, or has listened for a lease. Before that the log on its disk
 * may end in the midst of the last failover, and a primary that works is one that it has not heard of: it would refuse a
 * switchover, and make a failover of a wish that a switchover would have met without a loss.
 */
export async function waitForStartup({ clock, driver, readBarrier, peerStatus }: StartupWaitOptions): Promise<void> {
  const isInformed = () => readBarrier.caughtUp && driver.state.members.every(({ id }) => peerStatus.isAlive(id));
  await waitUntil(clock, () => !peerStatus.isNew || isInformed(), patienceMs);
}
