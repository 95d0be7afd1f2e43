/** Sites, quorum rules and cascading: their layout, faults and checks. */
import type { ConfigDocument } from "../../../src/control/config/document.js";
import type { QuorumPolicy } from "../../../src/control/failover/sites/policy.js";
import { effectiveTags, memberById } from "../../../src/control/membership/members.js";
import type { Member } from "../../../src/control/types.js";
import { Random } from "../../engine/random.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../cluster/cluster.js";
import type { Server } from "../postgres/server.js";
import { holds } from "../postgres/wal.js";

export interface SiteKnobs {
  readonly document: ConfigDocument;
  /** Nodes 3 and above change their upstream and their vote. */
  readonly cascades: boolean;
}

const stream = 60;
const policies: readonly QuorumPolicy[] = [
  { second_site: "preferred" },
  { second_site: "preferred", strict: true },
  { second_site: "required" },
  { second_site: "required", acks: 2 },
  { acks: 1, strict: true },
  { acks: 2 },
];

export function drawSites(seed: number, always = false): SiteKnobs | null {
  const random = new Random(seed, stream);
  if (!random.chance(0.15) && !always) return null;
  const sites = random.chance(0.5) && { sites: { preferred: random.pick(["east", "west"]) } };
  return { document: { ...sites, quorum: random.pick(policies) }, cascades: random.chance(0.4) };
}

/** Five nodes are 2 + 2 + 1. */
function siteOf(id: number): string {
  return id === 5 ? "north" : id % 2 === 1 ? "east" : "west";
}

export function withSite<T extends Pick<Member, "tags">>(member: T, id: number): T {
  return { ...member, tags: { ...member.tags, site: siteOf(id) } };
}

export function startSiteFaults(cluster: Cluster): void {
  const { world, random, servers, knobs, repeatFault } = cluster;
  const { leaseMs } = world.knobs;
  if (knobs.sites === null) return;
  repeatFault("siteLoss", 4 * leaseMs, () => {
    const site = random.pick(["east", "west", "north"]);
    const ids = cluster.truth.members.flatMap(({ id, tags }) => (tags.site === site ? [id] : []));
    if (random.chance(0.5)) for (const id of ids) cluster.crashHost(id);
    world.network.split(servers.length - 1, ids);
    cluster.dataPartition = new Set(ids);
    world.after(3 * leaseMs, "reconnect", () => {
      world.network.unite();
      cluster.dataPartition.clear();
    });
  });
  repeatFault("cascade", knobs.sites.cascades ? leaseMs / 2 : Number.POSITIVE_INFINITY, () => {
    const agent = cluster.someAgent();
    const member = agent && memberById(agent.state, agent.id);
    if (member?.kind !== "data" || member.id < 3) return;
    const replicatefrom = random.pick(cluster.truth.members).name;
    const tags = effectiveTags({ ...member.tags, replicatefrom, ...(random.chance(0.1) && { novote: true }) });
    agent?.reload({ tags });
    agent?.propose({ type: "updateMember", member: { ...member, tags } });
  });
}

/** Each acknowledged write must be on the disks that the rules demand. */
export function checkCopies({ knobs, truth, servers }: Cluster, primary: Server, at: number): void {
  const { second_site, strict } = knobs.sites?.document.quorum ?? {};
  if (knobs.sites === null || truth.durability.inForce === null) return;
  // A standby may have begun a rejoin since it confirmed the write.
  const hasCopy = (one: Server) => one.rejoin !== null || holds(one.branch, one.flushed, primary.branch, at);
  const copies = servers.flatMap((one) => (one !== undefined && one !== primary && hasCopy(one) ? [one.id] : []));
  if (second_site === "required" && !copies.some((id) => siteOf(id) !== siteOf(primary.id))) {
    throw new Violation("one-site", `node ${primary.id} acknowledges ${at}, which is in no other site`);
  }
  if (strict && copies.length === 0) {
    throw new Violation("one-copy", `node ${primary.id} acknowledges ${at}, which no standby has`);
  }
}

/** Returns the server at the top of a standby's chain of upstreams, or undefined for a loop. */
export function sourceOf(server: Server): Server | undefined {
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
