import assert from "node:assert/strict";
import { test } from "node:test";
import { postponesQuorumMode, surrenderVote } from "../../../../src/control/failover/surrendered-vote.js";
import { type Cluster, leaderInput, quorumCluster, steadyCluster } from "../fixtures.js";
import { type Change, heard, now, release, responding, retag } from "../leader-fixtures.js";

function inMaintenance<T extends Cluster>(cluster: T, ...ids: number[]): T {
  for (const id of ids) cluster.apply({ type: "maintenance", id, on: true });
  return cluster;
}

/** The leader's action in short. By default node 3 has announced its stop. */
function decide({ state }: Cluster, change: Change = {}): string | null {
  const action = surrenderVote(leaderInput(state, { gossip: heard({ 3: { stopping: true } }), ...change }));
  if (action?.type === "confChange") return action.change.ops.map(({ type, id }) => `${type} ${id}`).join();
  return action?.type === "transfer" ? `transfer to ${action.to}` : (action?.type ?? null);
}

const silent = { gossip: heard({ 3: {} }, 1001), raft: responding(1, 2) };

for (const [when, change, expected] of [
  ["it announces its stop", {}, "addLearner 3"],
  ["its server has stopped", { gossip: heard({ 3: { role: "stopped", state: "stopped" } }) }, "addLearner 3"],
  ["it has been silent for a lease", silent, "addLearner 3"],
  ["it runs", { gossip: heard({ 3: {} }) }, null],
  ["it was last heard within a lease", { ...silent, gossip: heard({ 3: {} }, 1000) }, null],
  ["it sends no gossip but answers the Raft leader", { gossip: silent.gossip }, null],
  [
    "the leader is too new to judge its silence",
    { ...silent, raft: { ...silent.raft, electedAtMs: now - 1000 } },
    null,
  ],
  ["the primary is a learner", { selfId: 2, raft: { voters: [2, 3], learners: [1] } }, null],
  ["the configuration is joint", { raft: { votersOutgoing: [1, 2] } }, null],
] satisfies Array<[string, Change, string | null]>) {
  test(`a node in maintenance ${expected === null ? "keeps" : "gives up"} its vote if ${when}`, () => {
    assert.equal(decide(inMaintenance(steadyCluster(), 3), change), expected);
  });
}

test("a Raft leader that stops for maintenance first transfers leadership to the primary", () => {
  assert.equal(decide(inMaintenance(steadyCluster(), 3), { selfId: 3 }), "transfer to 1");
});

test("no vote is given up after the primary has released its lease, or during a switchover", () => {
  const released = inMaintenance(steadyCluster(), 3);
  release(released);
  assert.equal(decide(released), null);
  const switching = inMaintenance(steadyCluster(), 3);
  switching.apply({ type: "handover", from: switching.first, target: 2 });
  assert.equal(decide(switching), null);
});

function postpones(cluster: Cluster, voters: number[], learners: number[]): boolean {
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  return postponesQuorumMode(leaderInput(cluster.state, { raft: { voters, learners } }));
}

test("quorum mode is postponed if a vote is surrendered and no other voter can confirm commits", () => {
  assert.equal(postpones(inMaintenance(steadyCluster(["a", "w", "c"]), 3), [1, 2], [3]), true);
  const cluster = inMaintenance(steadyCluster(), 3);
  retag(cluster, 2, { nosync: true });
  assert.equal(postpones(cluster, [1, 2], [3]), true);
});

test("a learner that is not in maintenance does not postpone quorum mode", () => {
  assert.equal(postpones(steadyCluster(["a", "b"]), [1], [2]), false);
});

test("a surrendered vote does not postpone changes to an existing synchronous set", () => {
  const cluster = inMaintenance(quorumCluster(["a", "b", "c"], 1, [1, 2]), 2, 3);
  assert.equal(postpones(cluster, [1, 2], [3]), false);
});
