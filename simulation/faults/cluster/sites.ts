/** The loss of a site, and standbys that change their upstream. */
import { effectiveTags, memberById } from "../../../src/control/state/queries.js";
import type { Cluster } from "../../world/cluster/cluster.js";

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
