/** Nodes that are removed while the cluster still depends on them. */

import { isFormerMember } from "../../src/control/state/queries.js";
import type { Scenario } from "./script.js";

const never = Number.POSITIVE_INFINITY;

export const removedVoterIsNeeded: Scenario = {
  name: "removed-voter-is-needed",
  text: "A node that is removed during a re-clone keeps voting until the Raft configuration no longer needs it.",
  knobs: { copyMeanMs: 20_000 },
  async run(script) {
    const primary = await script.steady();
    await script.until("the primary to lead", () => script.world.leader()?.id === primary.id);
    const [copying, other] = script.hosts.filter((host) => host !== primary);
    if (copying === undefined || other === undefined) return script.expect(false, "two standbys");
    script.agent(copying.id).command("reinit", { node: copying.config.nodeId });
    await script.until("the copy to begin", () => copying.rejoin?.phase === "destroyed");
    script.cutReplication(copying.id);
    await script.sleep(script.leaseMs);
    // The leader cannot take the vote away while the other standby is down.
    script.crashMachine(other.id, never);
    await script.sleep(2 * script.leaseMs);
    const voter = script.agent(copying.id);
    script.agent(primary.id).propose({ type: "removeMember", id: copying.id });
    await script.until("the removal", () => isFormerMember(voter.state, copying.id));
    await script.sleep(3 * script.leaseMs);
    script.expect(!voter.hasExited && primary.mayWrite(), "the removed node to keep the majority");
    script.switchOn(other.id);
    await script.until("the vote-only agent to exit", () => voter.hasExited);
    script.expect(script.world.leader()?.status?.config.voters.includes(copying.id) === false, "its vote to be gone");
  },
};

export const removalIsUncommitted: Scenario = {
  name: "removal-is-uncommitted",
  text: "A node that is removed during a re-clone keeps running until the Raft configuration without it is committed.",
  knobs: { copyMeanMs: 20_000 },
  async run(script) {
    const [primary, copying, other] = await script.trio();
    await script.until("the primary to lead", () => primary.machine.leads);
    script.agent(copying.id).command("reinit", { node: copying.config.nodeId });
    await script.until("the copy to begin", () => copying.rejoin?.phase === "destroyed");
    script.cutReplication(copying.id);
    await script.sleep(script.leaseMs);
    const voter = script.agent(copying.id);
    // The leader still counts the other standby as active, so it appends a configuration that it cannot commit.
    script.crashMachine(other.id, never);
    script.agent(primary.id).propose({ type: "removeMember", id: copying.id });
    const voters = () => copying.machine.status?.config.voters;
    await script.until("the configuration to reach the removed node", () => voters()?.includes(copying.id) === false);
    await script.sleep(3 * script.leaseMs);
    script.expect(!voter.hasExited, "the removed node to wait for the commit");
    script.switchOn(other.id);
    await script.until("the vote-only agent to exit", () => voter.hasExited);
  },
};

export const verifierIsRemoved: Scenario = {
  name: "verifier-is-removed",
  text: "A verification ends when its node is removed and keeps running, so that backups continue.",
  knobs: { takesBackups: true },
  async run(script) {
    const primary = await script.steady();
    const { id, node } = await script.until("a verification on a standby", () => {
      const { id = 0, node = null } = script.state.backups?.job ?? {};
      return node !== null && node !== primary.id && { id, node };
    });
    // The node cannot record a result before its removal, and knows no leader afterwards.
    script.cutAgents(node);
    await script.sleep(script.leaseMs);
    script.agent(primary.id).command("remove", { node: script.host(node).config.nodeId });
    await script.sleep(script.leaseMs);
    script.crashAgent(node);
    script.reconnect();
    const ended = () => script.state.backups?.ended.find((job) => job.id === id);
    const { failure } = await script.until("the verification to end", ended, 2 * script.leaseMs);
    script.expect(failure === "its node was removed", `the removal to end it, not ${failure}`);
    const label = script.state.backups?.lastBackup?.label;
    await script.until("another backup", () => script.state.backups?.lastBackup?.label !== label);
    await script.sleep(2 * script.leaseMs);
    const { components } = script.agent(primary.id).agent;
    script.expect(components?.gossipTable.isAlive(node) === false, "the removed node not to count as alive");
  },
};

export const novoteTakenBack: Scenario = {
  name: "novote-taken-back",
  text: "A node in maintenance regains its vote in quorum mode if its novote tag is removed as the vote is withdrawn.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, { id }] = await script.pair();
    await script.tag(id, { nosync: true });
    await script.settledSet(2);
    await script.until("the primary to lead", () => primary.machine.leads);
    const leader = script.agent(primary.id);
    leader.propose({ type: "maintenance", id, on: true });
    const member = await script.until("maintenance", () => script.state.members.find((one) => one.maintenance));
    // The second entry must be appended before the first is applied, and committed after that.
    const withdrawals = () => script.world.marks.get("voteSurrendered");
    for (let gapMs = 0.1; withdrawals() === 0; gapMs *= 1.3) {
      leader.propose({ type: "updateMember", member: { ...member, tags: { ...member.tags, novote: true } } });
      await script.sleep(gapMs);
      leader.propose({ type: "updateMember", member });
      await script.sleep(script.leaseMs);
    }
    await script.until("the vote to return", () => script.cluster.voters.includes(id));
  },
};
