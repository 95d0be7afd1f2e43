/** An election passes over a standby that sorts text differently, or that lacks a replication slot. */
import { upgradeSystem } from "../faults/cluster/systems.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;

export const upgradedStandbysAreNotPromoted: Scenario = {
  name: "upgraded-standbys-are-not-promoted",
  text: "While all standbys sort text differently, the old primary returns, or an operator decides.",
  knobs: { quorum: true, upgradesSystems: true },
  async run(script) {
    const [primary, ...standbys] = await script.trio();
    for (const standby of standbys) await upgrade(script, standby);
    primary.killPostmaster();
    await script.until("an election", () => script.state.phase.kind === "recruit");
    script.expect((await script.steady()) === primary, "the old primary to return");

    // The standbys' new agents have never heard the primary.
    script.crashMachine(primary.id, never);
    for (const { id } of standbys) script.crashMachine(id);
    await script.sleep(30_000);
    script.expect(script.cluster.writable === undefined, "no failover");
    const [candidate] = standbys;
    script.agent(candidate.id).command("failover", { target: candidate.config.nodeId, planned: false });
    await script.until("the candidate to accept writes", () => candidate.mayWrite());
    await script.until("the new order to be recorded", () => script.state.collations?.libc === candidate.libc);
  },
};

const allSystemsUpgraded: Scenario = {
  name: "all-systems-upgraded",
  text: "After an upgrade of all machines, the last primary returns by itself, and failovers work again.",
  knobs: { quorum: true, upgradesSystems: true },
  async run(script) {
    const primary = await script.steady();
    await script.until("the order to be recorded", () => script.state.collations);
    for (const host of script.hosts) upgradeSystem(script.cluster, host);
    await script.until("the new order to be recorded", () => script.state.collations?.libc === "2.41");
    script.expect((await script.steady()) === primary, "the last primary to return");
    await script.settledSet(3);
    script.crashMachine(primary.id, never);
    await script.successorOf(primary);
  },
};

const upgradedStandbyIsAhead = (quorum: boolean): Scenario => ({
  name: `upgraded-standby-is-ahead-${quorum ? "quorum" : "async"}`,
  text: "A standby is promoted with the commits that only an upgraded one has.",
  knobs: { quorum, upgradesSystems: true },
  async run(script) {
    const [primary, upgraded, other] = await script.trio();
    await upgrade(script, upgraded);
    await expectCatchUp(script, primary, upgraded, other);
  },
});

export const standbyWithoutSlotIsAhead: Scenario = {
  name: "standby-without-slot-is-ahead",
  text: "The standby that has the slots is promoted, after it has fetched the commits of one that lacks them.",
  knobs: { quorum: true, retention: true },
  async run(script) {
    const [primary, lacking, other] = await script.trio();
    const lacksSlots = ({ id }: AgentHost) =>
      script.agent(other.id).agent.components?.gossipTable.gossip.get(id)?.gossip.facts?.lacksSlots;
    await script.until("copies of the slot", () =>
      [lacking, other].every(({ retained }) => retained.slots.has("cdc0")),
    );
    lacking.retained.slots.delete("cdc0");
    lacking.retained.capacity = lacking.retained.slots.size;
    await script.until("one standby to lack the slot", () => lacksSlots(lacking) && !lacksSlots(other));
    await expectCatchUp(script, primary, lacking, other);
    script.expect(other.retained.slots.has("cdc0"), "the slot to survive");
    lacking.retained.capacity = other.retained.capacity;
  },
};

export const choices = [
  upgradedStandbysAreNotPromoted,
  allSystemsUpgraded,
  upgradedStandbyIsAhead(true),
  upgradedStandbyIsAhead(false),
  standbyWithoutSlotIsAhead,
];

async function upgrade(script: Script, host: AgentHost): Promise<void> {
  await script.until("the order to be recorded", () => script.state.collations);
  upgradeSystem(script.cluster, host);
  await script.until("the upgraded node to stream", () => host.libc === "2.41" && host.upstream);
  await script.sleep(script.leaseMs);
  if (script.cluster.knobs.quorum) await script.settledSet(3);
}

/** The primary is lost while `ahead` has commits that `behind` lacks. */
async function expectCatchUp(script: Script, primary: AgentHost, ahead: AgentHost, behind: AgentHost): Promise<void> {
  script.cutReplication(behind.id);
  await script.until("commits that one standby lacks", () => ahead.flushed > behind.written + 3);
  script.crashMachine(primary.id, never);
  const end = ahead.flushed;
  script.reconnect();
  script.expect((await script.successorOf(primary)) === behind, `node ${behind.id} to be promoted`);
  script.expect(behind.branch.forkAt >= end, "it to have all WAL of the other standby");
}
