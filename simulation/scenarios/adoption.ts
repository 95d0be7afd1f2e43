/** An adopted primary whose commits wait for standbys that are not members. */
import type { Member } from "../../src/control/state/member.js";
import { newMember } from "../world/conditions/initial-state.js";
import type { Scenario, Script } from "./script.js";

const adopted = { quorum: true, adoptsFirstNode: true };

export const inheritedListOutlastsCrash: Scenario = {
  name: "inherited-list-outlasts-crash",
  text: "A member is not elected on the strength of commits that only non-members have confirmed.",
  nodes: 1,
  knobs: { ...adopted, inheritedAcks: 2 },
  async run(script) {
    await script.settledSet(1);
    await add(script, "witness");
    const standby = await add(script, "data");
    await script.sleep(5 * script.leaseMs);
    script.expect(script.host(1).inheritedList !== null, "one member not to replace two standbys");
    script.cutReplication(standby);
    await script.acknowledged();
    await script.acknowledged();
    script.crashMachine(1, 10 * script.leaseMs);
    script.reconnect();
    await script.sleep(9 * script.leaseMs);
    script.expect(!script.host(standby).mayWrite(), "the election to wait for the adopted node");
    await script.acknowledged();
    await add(script, "data");
    await script.settledSet(3);
    script.expect(script.state.durability.acks === 2, "commits to wait for two members");
  },
};

const inheritedListHandedOver: Scenario = {
  name: "inherited-list-handed-over",
  text: "An inherited list gives way to the members despite a crash of the agent, and a failover then keeps every commit.",
  nodes: 1,
  knobs: { ...adopted, inheritedAcks: 1 },
  async run(script) {
    await script.settledSet(1);
    const joined = add(script, "data");
    await script.until("the list to be replaced", () => script.host(1).inheritedList === null);
    script.crashAgent(1);
    await joined;
    await add(script, "data");
    await script.settledSet(3);
    const primary = await script.steady();
    script.crashMachine(primary.id, 10 * script.leaseMs);
    await script.successorOf(primary);
  },
};

const inheritedRulesFollowOtherChange: Scenario = {
  name: "inherited-rules-follow-other-change",
  text: "The rules of an inherited list are added to a configuration that was changed first, but only once.",
  nodes: 1,
  knobs: { ...adopted, inheritedAcks: 2 },
  async run(script) {
    const document = () => script.state.config?.document;
    const agent = () => script.cluster.processes[1]?.agent.components;
    await script.until("a cluster", () => agent()?.driver.state.clusterId);
    script.agent(1).command("configChange", { patch: { name: "shop" } });
    await script.until("both changes", () => document()?.name === "shop" && document()?.quorum?.acks === 2);
    script.agent(1).command("configChange", { patch: { quorum: null } });
    await script.sleep(5000);
    script.expect(document()?.quorum === undefined, "the rules to stay removed");
  },
};

export const adoption: readonly Scenario[] = [
  inheritedListOutlastsCrash,
  inheritedListHandedOver,
  inheritedRulesFollowOtherChange,
];

/** Adds a node, and waits until it votes. */
async function add(script: Script, kind: Member["kind"]): Promise<number> {
  const id = script.state.nextNodeId;
  const primary = await script.until("a primary whose agent runs", () => {
    const { writable, processes } = script.cluster;
    return writable && processes[writable.id]?.agent.components && writable;
  });
  script.agent(primary.id).reserveId(newMember(id, kind));
  await script.until(`node ${id} to vote`, () =>
    script.cluster.processes[id]?.agent.components?.driver.status().config.voters.includes(id),
  );
  return id;
}
