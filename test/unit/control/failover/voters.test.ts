import assert from "node:assert/strict";
import { test } from "node:test";
import { membershipChange } from "../../../../src/control/failover/voters.js";
import {
  beginSet,
  type Cluster,
  leaderInput,
  newMember,
  quorumCluster,
  settleSet,
  steadyCluster,
} from "../fixtures.js";
import { type Change, grantTo, heard, responding, retag } from "../leader-fixtures.js";
import { standbyCluster } from "../standby-cluster/builders.js";

/** The next membership change in short, or null. */
function next({ state }: Cluster, change: Change = {}): string | null {
  const action = membershipChange(leaderInput(state, change));
  if (action?.type === "confChange") return action.change.ops.map(({ type, id }) => `${type} ${id}`).join();
  if (action?.type === "propose" && action.command.type === "removeMember") return `removeMember ${action.command.id}`;
  return action?.type === "transfer" ? `transfer to ${action.to}` : (action?.type ?? null);
}

/** Nodes 1 and 2 vote, and node 3 is a learner with the whole log. */
const withLearner = { voters: [1, 2], learners: [3], ...responding(1, 2, 3) };

function allStreaming({ state: { current: token } }: Cluster) {
  return heard({ 1: { role: "primary", state: "running", token, writeLsn: "0/200" }, 2: { token }, 3: { token } });
}

test("the last data node is not removed when a witness takes its name", () => {
  const afterReplacement = (names: string[]) => {
    const cluster = steadyCluster(names);
    cluster.add(newMember("a", { incarnation: "new", kind: "witness" }));
    cluster.begin();
    return next(cluster);
  };
  assert.equal(afterReplacement(["a", "b"]), "removeMember 1");
  assert.equal(afterReplacement(["a", "w"]), null);
});

test("a leaving member is removed only after it has left the synchronous set", () => {
  const cluster = quorumCluster();
  cluster.apply({ type: "removeMember", id: 3 });
  assert.equal(next(cluster), null);
  beginSet(cluster, [1, 2], 1);
  assert.equal(next(cluster), null);
  settleSet(cluster);
  assert.equal(next(cluster), "removeMember 3");
});

test("a removed voter stays in the configuration until the others have a live majority, but a learner does not", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "removeMember", id: 3 });
  assert.equal(next(cluster, { raft: { voters: [1, 2, 3] } }), "remove 3");
  assert.equal(next(cluster, { raft: { voters: [1, 2, 3], ...responding(1, 3) } }), null);
  assert.equal(next(cluster, { raft: { ...withLearner, ...responding(1, 3) } }), "remove 3");
});

test("a removed voter that is needed for a majority does not delay the removal of one that is down", () => {
  const cluster = steadyCluster(["a", "b", "c", "d", "e"]);
  for (const id of [2, 3]) cluster.apply({ type: "removeMember", id });
  assert.equal(next(cluster, { raft: { voters: [1, 2, 3, 4, 5], ...responding(1, 2, 4) } }), "remove 3");
});

test("the only voter stays in the configuration after its removal, until another node votes", () => {
  const cluster = standbyCluster();
  cluster.apply({ type: "removeMember", id: 3 });
  const raft = { voters: [3], learners: [1, 2], ...responding(1, 2, 3) };
  assert.equal(next(cluster, { selfId: 3, raft }), null);
  assert.equal(next(cluster, { selfId: 3, raft, gossip: heard({ 1: {} }) }), "addVoter 1");
  assert.equal(next(cluster, { selfId: 3, raft: { voters: [1, 3], learners: [2] } }), "transfer to 1");
});

test("a standby that is tagged novote becomes a learner, and stays one", () => {
  const cluster = steadyCluster();
  assert.equal(next(cluster), null);
  retag(cluster, 3, { novote: true });
  assert.equal(next(cluster), "addLearner 3");
  assert.equal(next(cluster, { raft: responding(1, 2) }), "addLearner 3");
  assert.equal(next(cluster, { raft: withLearner, gossip: allStreaming(cluster) }), null);
});

test("a node that is tagged novote keeps its vote while the others have no live majority, and during a failover", () => {
  const cluster = steadyCluster();
  retag(cluster, 3, { novote: true });
  assert.equal(next(cluster, { raft: responding(1, 3) }), null);
  cluster.begin();
  assert.equal(next(cluster), null);
});

test("of two nodes that are tagged novote, one that is down loses its vote first", () => {
  const cluster = steadyCluster();
  for (const id of [2, 3]) retag(cluster, id, { novote: true });
  assert.equal(next(cluster, { raft: responding(1, 2) }), "addLearner 3");
  assert.equal(next(cluster, { raft: responding(1, 3) }), "addLearner 2");
});

test("the Raft leader and the primary keep their votes although they are tagged novote", () => {
  for (const id of [1, 2]) {
    const cluster = steadyCluster();
    retag(cluster, id, { novote: true });
    assert.equal(next(cluster, { selfId: 2 }), null);
  }
});

test("in a standby cluster, a Raft leader that is tagged novote passes leadership to an untagged voter", () => {
  const cluster = standbyCluster();
  retag(cluster, 2, { novote: true });
  assert.equal(next(cluster, { selfId: 2 }), "transfer to 1");
  assert.equal(next(cluster, { selfId: 1 }), "addLearner 2");
  assert.equal(next(cluster, { selfId: 2, raft: responding(1, 2) }), null, "the others have no live majority");
  retag(cluster, 1, { novote: true });
  assert.equal(next(cluster, { selfId: 2, raft: withLearner }), "addLearner 1");
  assert.equal(next(cluster, { selfId: 2, raft: { voters: [2], learners: [1, 3], ...responding(2) } }), null);
});

test("a node that is tagged novote keeps its vote until it has left the synchronous set", () => {
  const cluster = quorumCluster();
  retag(cluster, 3, { novote: true });
  beginSet(cluster, [1, 2], 1);
  assert.equal(next(cluster), null);
  settleSet(cluster);
  assert.equal(next(cluster), "addLearner 3");
});

test("a learner becomes a voter on its own progress in the log", () => {
  const cluster = steadyCluster();
  const gossip = allStreaming(cluster);
  assert.equal(next(cluster, { gossip, raft: withLearner }), "addVoter 3");
  assert.equal(next(cluster, { gossip, raft: { ...withLearner, ...responding(1, 2) } }), null);
});

test("a node in maintenance does not regain its vote while it is stopping, although it still streams", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "maintenance", id: 3, on: true });
  const gossip = allStreaming(cluster);
  assert.equal(next(cluster, { gossip, raft: withLearner }), "addVoter 3");
  const stopping = new Map([...gossip, ...heard({ 3: { token: cluster.first, stopping: true } })]);
  assert.equal(next(cluster, { gossip: stopping, raft: withLearner }), null);
});

test("a learner that was promoted becomes a voter once it has opened", () => {
  const cluster = quorumCluster();
  grantTo(cluster, 3, cluster.first);
  assert.equal(next(cluster, { raft: withLearner }), null);
  cluster.opened(3, "0/200");
  assert.equal(next(cluster, { raft: withLearner }), "addVoter 3");
});

test("in a standby cluster, a learner becomes a voter when it has caught up with the standby leader", () => {
  const withLeaderAt = (replayLsn: string) =>
    next(standbyCluster(), { raft: withLearner, gossip: heard({ 1: { replayLsn }, 3: {} }) });
  assert.equal(withLeaderAt("0/300"), "addVoter 3");
  assert.equal(withLeaderAt("1/0"), null);
});
