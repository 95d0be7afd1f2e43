/** Outages of the archive and of consumers, standbys that run short of space, and dropped slots. */

import type { Cluster } from "../../world/cluster/cluster.js";
import { logicalSlots, shortageMs } from "../../world/cluster/retention.js";

export function startRetentionFaults(cluster: Cluster): void {
  const { world, servers, retention, repeatFault } = cluster;
  const { random } = retention;
  repeatFault("archiveOutage", 4000, () => {
    retention.isArchiveDown = !retention.isArchiveDown;
  });
  repeatFault("consumerOutage", 4000, () => {
    retention.areConsumersDown = random.chance(0.3);
  });
  repeatFault("fullStandby", 8000, () => {
    const standby = random.pick(servers.filter((server) => server && server.phase !== "primary"));
    if (standby) standby.retained.shortUntilMs = world.nowMs + shortageMs;
  });
  repeatFault("dropSlot", 6000, () => {
    const primary = cluster.writable;
    const slot = primary && random.pick(logicalSlots(primary));
    if (slot && primary.retained.slots.delete(slot.name)) cluster.observer.retention.dropped(slot.name);
  });
}
