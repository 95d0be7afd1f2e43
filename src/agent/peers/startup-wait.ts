/** Delays operator commands until a newly started agent knows enough to evaluate them. */

import type { NodeId } from "../../raft/types.js";
import { type Clock, waitUntil } from "../runtime/clock.js";
import type { GossipTable } from "./gossip.js";

export interface StartupWaitOptions {
  readonly clock: Clock;
  readonly driver: { readonly state: { readonly members: ReadonlyArray<{ readonly id: NodeId }> } };
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly gossipTable: Pick<GossipTable, "isNew" | "isInTouch">;
}

/** The caller times out after 30 s, and `api/primary-health.ts` needs part of that. */
const timeoutMs = 5000;

/**
 * Waits until the agent has caught up with the log and is in touch with every member, or has listened for one lease. Before
 * that, its log may end in the middle of the last failover, and a healthy primary appears silent. The agent would
 * reject a switchover, or run a failover where a lossless switchover was possible.
 */
export async function waitForStartup({ clock, driver, readBarrier, gossipTable }: StartupWaitOptions): Promise<void> {
  const isInformed = () => readBarrier.caughtUp && driver.state.members.every(({ id }) => gossipTable.isInTouch(id));
  await waitUntil(clock, () => !gossipTable.isNew || isInformed(), timeoutMs);
}
