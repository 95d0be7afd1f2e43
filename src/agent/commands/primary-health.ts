/** Whether the cluster has a primary that works, as an operator's command wants to know it. */

import type { Components } from "../components.js";
import type { GossipTable } from "../peers/gossip.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

export interface PrimaryHealthOptions extends Pick<Components, "clock" | "selfId" | "leaseMs"> {
  readonly driver: { readonly state: Pick<Components["driver"]["state"], "phase" | "lastGranted"> };
  readonly lease: Pick<Components["lease"], "live">;
  readonly peerStatus: Pick<GossipTable, "gossip" | "isAlive">;
}

/** Who asks waits for 30 s in all. */
const patienceMs = 10_000;

/**
 * The last that was heard of a primary that has just opened may be from before. Taken for the present it would have the
 * command replace a server that works: for a lease, a node that is alive may still say that it holds one.
 */
export async function isPrimaryHealthy(options: PrimaryHealthOptions): Promise<boolean> {
  await waitUntil(options.clock, () => healthOf(options) !== "unknown", Math.min(options.leaseMs(), patienceMs));
  return healthOf(options) === "healthy";
}

function healthOf(options: PrimaryHealthOptions): "healthy" | "lost" | "unknown" {
  const { phase, lastGranted } = options.driver.state;
  if (phase.kind !== "steady" || lastGranted === null) return "lost";
  // An unresponsive primary may keep its lease, but it cannot complete a switchover.
  const isResponsive = options.peerStatus.gossip.get(lastGranted.holder)?.gossip.unresponsive !== true;
  if (isResponsive && holdsLease(options, lastGranted.holder)) return "healthy";
  return options.peerStatus.isAlive(lastGranted.holder) ? "unknown" : "lost";
}

/** Right after an opening, and while standbys are restarted, they are about to stream: that is waited for as long. */
export async function isPrimaryStranded(clock: Clock, look: () => boolean, leaseMs: number): Promise<boolean> {
  return !(await waitUntil(clock, () => !look(), Math.min(leaseMs, patienceMs)));
}

function holdsLease({ selfId, lease, peerStatus }: PrimaryHealthOptions, holder: number): boolean {
  if (holder === selfId) return lease.live;
  return peerStatus.isAlive(holder) && peerStatus.gossip.get(holder)?.gossip.lease !== null;
}
