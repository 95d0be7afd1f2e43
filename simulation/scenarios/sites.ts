import type { NodeId } from "../../src/raft/types.js";
import type { Scenario, Script } from "./script.js";

export const taggedSecondSite: Scenario = {
  name: "tagged-second-site",
  text: "Commits wait for a required second site even if its standbys were tagged nosync before quorum mode began.",
  knobs: { sites: { document: { quorum: { second_site: "required", acks: 2 } }, cascades: false } },
  async run(script) {
    const { site } = (await script.steady()).config.tags;
    const remote = script.hosts.filter(({ config }) => config.tags.site !== site).map(({ id }) => id);
    await expectCommitsToWaitFor(script, remote);
  },
};

export const taggedStrictStandby: Scenario = {
  name: "tagged-strict-standby",
  text: "A strict primary waits for its only standby even if that was tagged nosync before quorum mode began.",
  knobs: { witnesses: 1, sites: { document: { quorum: { strict: true } }, cascades: false } },
  async run(script) {
    const primary = await script.steady();
    const standbys = script.hosts.filter((host) => host !== primary).map(({ id }) => id);
    await expectCommitsToWaitFor(script, standbys);
  },
};

export const strictStandIn: Scenario = {
  name: "strict-stand-in",
  text: "Under the strict rule, a tagged standby confirms commits while no other can, and a failover still loses none of them.",
  knobs: { quorum: true, sites: { document: { quorum: { strict: true } }, cascades: false } },
  async run(script) {
    const [primary, eligible, tagged] = await script.trio();
    const setIs = (...hosts: Array<typeof primary>) => {
      const { members, target } = script.state.durability;
      return target === null && members.length === hosts.length && hosts.every(({ id }) => members.includes(id));
    };
    await script.tag(tagged.id, { nosync: true, nofailover: true });
    await script.until("the tagged standby to leave the set", () => setIs(primary, eligible));

    script.crashMachine(eligible.id, Number.POSITIVE_INFINITY);
    await script.until("the tagged standby to stand in", () => setIs(primary, tagged));
    await script.acknowledged();

    // The only node that may be promoted lacks those commits.
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    script.switchOn(eligible.id);
    await script.sleep(5 * script.leaseMs);
    script.switchOn(primary.id);
    await script.until("the tagged standby to leave the set again", () => setIs(primary, eligible));
    await script.acknowledged();

    const last = await script.steady();
    script.crashMachine(last.id, Number.POSITIVE_INFINITY);
    await script.until("a failover with the stand-in", () => setIs(last === primary ? eligible : primary, tagged));
    await script.acknowledged();
    script.switchOn(last.id);
  },
};

export const promotionInOtherSite: Scenario = {
  name: "promotion-in-other-site",
  text: "A node that takes over from the only node of a required second site acknowledges nothing until that one returns.",
  knobs: {
    quorum: true,
    roundTripMs: 300,
    sites: { document: { quorum: { second_site: "required" } }, cascades: false },
  },
  async run(script) {
    const { marks } = script.cluster;
    const west = script.host(2);
    const first = await script.steady();
    if (first !== west)
      script.agent(first.id).propose({ type: "handover", from: script.state.current!, target: west.id });
    await script.until("node 2 to be the primary", () => script.cluster.writable === west);
    await script.until("both others to be in its set", () => script.state.durability.members.length === 3);
    await script.steady();

    script.crashMachine(west.id, Number.POSITIVE_INFINITY);
    const before = marks.writeAcked;
    await script.until("a grant to another node", () => script.state.lastGranted?.holder !== west.id);
    await script.sleep(3 * script.leaseMs);
    script.expect(marks.writeAcked === before, "commits to wait");
    script.switchOn(west.id);
    await script.acknowledged();
  },
};

export const cascadeLoop: Scenario = {
  name: "cascade-loop",
  text: "Two standbys that are tagged to replicate from each other still get the primary's WAL.",
  async run(script) {
    const [primary, one, other] = await script.trio();
    await script.tag(one.id, { replicatefrom: other.config.nodeId });
    await script.tag(other.id, { replicatefrom: one.config.nodeId });
    await script.sleep(2 * script.leaseMs);
    const { written } = primary;
    await script.until("new WAL on both", () => one.written > written && other.written > written, script.leaseMs);
  },
};

export const cascadeAheadOfLog: Scenario = {
  name: "cascade-ahead-of-log",
  text: "A cascaded standby that has received the next timeline is not pointed back at the old primary by its outdated agent.",
  nodes: 5,
  async run(script) {
    const [primary, upstream, cascaded] = await script.trio();
    const successor = script.hosts.find((host) => ![primary, upstream, cascaded].includes(host));
    await script.tag(cascaded.id, { replicatefrom: upstream.config.nodeId });
    await script.until("the cascade to form", () => cascaded.conninfo === upstream.id);

    const frozenMs = 5 * script.leaseMs;
    script.freezeAgent(cascaded.id, frozenMs);
    script.cutAgents(cascaded.id);
    script.agent(primary.id).propose({ type: "handover", from: script.state.current!, target: successor!.id });
    const { timeline } = primary;
    await script.until("the next timeline to arrive", () => cascaded.timeline > timeline, frozenMs);
    await script.sleep(frozenMs + 2 * script.leaseMs);
    script.expect(cascaded.conninfo === upstream.id, "the standby to keep its upstream");
    script.reconnect();
  },
};

export const remoteSiteLost: Scenario = {
  name: "remote-site-lost",
  text: "After the loss of a preferred second site, commits wait for little more than one lease.",
  knobs: { quorum: true, sites: { document: { quorum: { second_site: "preferred" } }, cascades: false } },
  async run(script) {
    const { marks } = script.cluster;
    await makePrimary(script, 1);
    script.crashMachine(2, Number.POSITIVE_INFINITY);
    await script.sleep(script.leaseMs / 2);
    const before = marks.writeAcked;
    await script.until("a commit", () => marks.writeAcked > before, script.leaseMs);
  },
};

export async function makePrimary(script: Script, id: NodeId): Promise<void> {
  const first = await script.steady();
  await script.sleep(script.leaseMs);
  if (first.id !== id) script.agent(first.id).propose({ type: "handover", from: script.state.current!, target: id });
  await script.until(`node ${id} to be the primary`, () => script.cluster.writable?.id === id);
  await script.sleep(2 * script.leaseMs);
  await script.steady();
}

/** Tags the standbys, begins quorum mode, and cuts them off. */
async function expectCommitsToWaitFor(script: Script, standbys: readonly NodeId[]): Promise<void> {
  const { marks } = script.cluster;
  for (const id of standbys) await script.tag(id, { nosync: true });
  for (const { id } of script.state.members) script.agent(id).reload({ synchronous: "quorum" });
  await script.until("quorum mode to be in force", () => script.state.durability.inForce);
  await script.acknowledged();

  script.cutReplication(...standbys);
  await script.sleep(100);
  const before = marks.writeAcked;
  await script.sleep(3 * script.leaseMs);
  script.expect(marks.writeAcked === before, "commits to wait");
  script.reconnect();
  await script.acknowledged();
}
