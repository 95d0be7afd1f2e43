import { quorumPolicy } from "../../src/control/failover/quorum/sync-set.js";
import { tokensEqual } from "../../src/control/values/token.js";
import type { NodeId } from "../../src/raft/types.js";
import type { Rule } from "../engine/firewall.js";
import { runDoctor } from "./liveness/doctor.js";
import type { Scenario, Script } from "./script.js";

export const undialedLeader: Scenario = {
  name: "undialed-leader",
  text: "A Raft leader that nobody can dial completes a failover, to the node that can be reached.",
  async run(script) {
    const primary = await script.steady();
    const [hidden, open] = script.hosts.filter((host) => host !== primary).map(({ id }) => id) as [NodeId, NodeId];
    blockInbound(script, ["raft", "postgres"], hidden);
    await script.sleep(3 * script.leaseMs);
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    await script.sleep(script.leaseMs / 4);
    script.world.campaign(script.host(hidden).machine);
    const next = await script.until("a new primary", () => script.cluster.writable, 3 * script.leaseMs);
    script.expect(next.id === open, `node ${open} to take over`);
  },
};

export const strandedPrimary: Scenario = {
  name: "stranded-primary",
  text: "In quorum mode, the primary moves once if no standby can connect to it.",
  knobs: { quorum: true },
  async run(script) {
    const primary = await fullSet(script);
    blockInbound(script, ["postgres"], primary);
    await script.until("another primary", () => ![undefined, primary].includes(script.cluster.writable?.id), 30_000);
    await script.acknowledged();
    await expectNoFailover(script);
  },
};

export const longOutageOfPrimary: Scenario = {
  name: "long-outage-of-primary",
  text: "In quorum mode, an outage that is shorter than a long failover delay does not end in a failover.",
  knobs: { quorum: true, failoverDelayMs: 60_000 },
  async run(script) {
    await expectNoFailoverAfterOutage(script, [await fullSet(script)]);
  },
};

export const longOutageOfStandbys: Scenario = {
  name: "long-outage-of-standbys",
  text: "In quorum mode, standbys that return from a long outage do not take the role from the primary.",
  nodes: 5,
  knobs: { quorum: true, witnesses: 2 },
  async run(script) {
    await fullSet(script);
    const [primary, ...standbys] = await script.trio();
    script.agent(primary.id).command("configChange", { patch: { quorum: { strict: true } } });
    await script.until("the strict rule", () => quorumPolicy(script.state)?.strict);
    await expectNoFailoverAfterOutage(
      script,
      standbys.map(({ id }) => id),
    );
  },
};

/** The agents of these nodes reconnect a few seconds before their servers do. */
async function expectNoFailoverAfterOutage(script: Script, ids: readonly NodeId[]): Promise<void> {
  const { world, cluster, hosts } = script;
  await script.sleep(script.leaseMs);
  script.cutAgents(...ids);
  for (const from of hosts)
    for (const to of hosts)
      if (ids.includes(from.id) !== ids.includes(to.id)) world.firewall.block("postgres", from.id, to.id);
  const token = script.state.current;
  await script.sleep(cluster.random.between(30_000, 40_000));
  script.reconnect();
  await script.sleep(cluster.random.between(1000, 4000));
  world.firewall.clear();
  await script.sleep(5 * script.leaseMs);
  await script.acknowledged();
  script.expect(tokensEqual(script.state.current, token), "the primary to stay");
}

export const noStreamingAnywhere: Scenario = {
  name: "no-streaming-anywhere",
  text: "In quorum mode, the primary stays if no standby could connect to another node either.",
  knobs: { quorum: true },
  async run(script) {
    await fullSet(script);
    for (const { id } of script.hosts) blockInbound(script, ["postgres"], id);
    await expectNoFailover(script);
  },
};

export const standbysApart: Scenario = {
  name: "standbys-apart",
  text: "Doctor promises no failover if the standbys' agents cannot reach each other.",
  async run(script) {
    const [primary, one, other] = await script.trio();
    await expectOutlook(script, primary.id, true);
    script.world.firewall.block("raft", one.id, other.id);
    script.world.firewall.block("raft", other.id, one.id);
    await expectOutlook(script, primary.id, false);
  },
};

export const doctorUnheard: Scenario = {
  name: "doctor-unheard",
  text: "Doctor does not count on a standby that it hears but cannot ask.",
  async run(script) {
    const [primary, deaf] = await script.pair();
    await expectOutlook(script, primary.id, true);
    script.world.firewall.block("messages", primary.id, deaf.id);
    await expectOutlook(script, primary.id, false);
  },
};

export const strandedLeader: Scenario = {
  name: "stranded-leader",
  text: "A stranded primary is replaced although it is the Raft leader and cannot reach one standby's agent.",
  knobs: { quorum: true },
  async run(script) {
    await fullSet(script);
    const [primary, standby] = await script.pair();
    await script.lead(primary.id);
    blockInbound(script, ["postgres", "raft"], primary.id);
    script.world.firewall.block("raft", primary.id, standby.id);
    await script.successorOf(primary);
    await script.acknowledged();
  },
};

export const successorReducesSet: Scenario = {
  name: "successor-reduces-set",
  text: "A stranded primary moves to a node that can commit only after it has reduced the set.",
  nodes: 5,
  knobs: { quorum: true, witnesses: 1 },
  async run(script) {
    await script.settledSet(4);
    const [primary, ...linked] = await script.trio();
    await script.until("level standbys", () => script.hosts.every(({ flushed }) => flushed === primary.written));
    for (const from of script.hosts)
      for (const to of script.hosts)
        if (from !== to && !(linked.includes(from) && linked.includes(to)))
          script.world.firewall.block("postgres", from.id, to.id);
    await script.successorOf(primary);
    await script.acknowledged();
  },
};

export const stalledLeader: Scenario = {
  name: "stalled-leader",
  text: "A primary whose storage has stalled is replaced by a standby whose agent it cannot reach.",
  knobs: { witnesses: 1 },
  async run(script) {
    const [primary, standby] = await script.pair();
    await script.lead(primary.id);
    await script.sleep(script.leaseMs);
    script.world.firewall.block("raft", primary.id, standby.id);
    script.world.firewall.block("raft", standby.id, primary.id);
    script.stallStorage(primary.id, 100_000);
    await script.successorOf(primary);
    // A write that has stalled ends only with its machine.
    script.crashMachine(primary.id);
  },
};

async function expectOutlook(script: Script, id: NodeId, isReady: boolean): Promise<void> {
  await script.sleep(3 * script.leaseMs);
  const outlook = await runDoctor(script, script.agent(id));
  script.expect(outlook?.ready === isReady, `doctor to say that a failover would ${isReady ? "work" : "not work"}`);
}

async function fullSet(script: Script): Promise<NodeId> {
  await script.until("all nodes to be in the set", () => script.state.durability.members.length === 3);
  return (await script.steady()).id;
}

function blockInbound({ world, state }: Script, rules: readonly Rule[], to: NodeId): void {
  for (const rule of rules) for (const { id } of state.members) if (id !== to) world.firewall.block(rule, id, to);
}

async function expectNoFailover(script: Script): Promise<void> {
  const token = script.state.current;
  await script.sleep(15 * script.leaseMs);
  script.expect(tokensEqual(script.state.current, token), "the primary to stay");
}
