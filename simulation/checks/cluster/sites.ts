/** What sites, quorum rules and cascading require. */

import { memberById } from "../../../src/control/state/queries.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { siteOf } from "../../world/conditions/addresses.js";
import type { Peer } from "../../world/postgres/replication.js";
import type { Server } from "../../world/postgres/server.js";
import { holds } from "../../world/postgres/wal.js";

/** Each acknowledged write must be on the disks that the rules demand. */
export function checkCopies({ knobs, truth, servers }: Cluster, primary: Server, at: number, needsCopy: boolean): void {
  const { second_site, strict = needsCopy } = truth.config?.document.quorum ?? {};
  if ((knobs.sites === null && !strict) || truth.durability.inForce === null) return;
  // An adopted primary's own standbys, which are not simulated, have the copy until a reload has replaced its list.
  if (knobs.sites === null && knobs.inheritedAcks > 0) return;
  // A standby may have begun a rejoin or lost WAL since it confirmed the write.
  const hasCopy = ({ rejoin, branch, flushed, lostRecords }: Server) =>
    rejoin !== null ||
    holds(branch, flushed, primary.branch, at) ||
    (lostRecords !== null && holds(lostRecords.branch, lostRecords.upTo, primary.branch, at));
  const copies = servers.flatMap((one) => (one !== undefined && one !== primary && hasCopy(one) ? [one.id] : []));
  if (second_site === "required" && !copies.some((id) => siteOf(id) !== siteOf(primary.id))) {
    throw new Violation("one-site", `node ${primary.id} acknowledges ${at}, which is in no other site`);
  }
  if (strict && copies.length === 0) {
    throw new Violation("one-copy", `node ${primary.id} acknowledges ${at}, which no standby has`);
  }
}

/** Returns the server at the top of a standby's chain of upstreams, or undefined for a loop. */
export function sourceOf(server: Peer): Peer | undefined {
  const chain = new Set([server]);
  for (const link of chain) {
    if (link.upstream === null) return link;
    chain.add(link.upstream.upstream);
  }
  return undefined;
}

/** True if a healthy standby need not be in the synchronous set. */
export function mayStayOutside({ knobs, truth }: Cluster, primary: number, id: number): boolean {
  const isLocal = knobs.sites?.document.quorum?.second_site !== undefined && siteOf(id) === siteOf(primary);
  return isLocal || memberById(truth, id)?.tags.replicatefrom !== undefined;
}
