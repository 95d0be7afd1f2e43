import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { maintenanceRisks } from "../../../../src/control/diagnosis/commit-risks.js";
import type { LeaderInput } from "../../../../src/control/failover/decisions.js";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { postponesQuorumMode, surrenderVote } from "../../../../src/control/failover/surrendered-vote.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import {
  type Cluster,
  gossip,
  leaderInput,
  newMember,
  position,
  quorumCluster,
  silent,
  steadyCluster,
  tags,
} from "../fixtures.js";

const on = (id: number): CommandBody => ({ type: "maintenance", id, on: true });
const off = (id: number): CommandBody => ({ type: "maintenance", id, on: false });
const marked = (cluster: Cluster) =>
  cluster.state.members.filter(({ maintenance }) => maintenance !== undefined).map(({ name }) => name);

test("maintenance persists across member updates and rejoins until it is ended", () => {
  const cluster = steadyCluster();
  cluster.apply(on(2));
  assert.deepEqual(cluster.state.members[1]?.maintenance, { sinceMs: 1 });
  assert.match(
    cluster.state.history.at(-1)?.text ?? "",
    /^Node b was taken out for maintenance by a command on node a\.$/,
  );
  cluster.apply({ type: "updateMember", member: { id: 2, ...newMember("b", { dsn: "host=elsewhere" }) } });
  cluster.add(newMember("b", { incarnation: "new-disk" }));
  assert.deepEqual(marked(cluster), ["b", "b"]);
  assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
  cluster.apply(off(2));
  cluster.apply(off(4));
  assert.deepEqual(marked(cluster), []);
  assert.match(
    cluster.state.history.at(-1)?.text ?? "",
    /^The maintenance of node b was ended by a command on node a\.$/,
  );
  const { length } = cluster.state.history;
  cluster.apply(off(2));
  assert.equal(cluster.state.history.length, length, "repeating it changes nothing");
});

test("a node cannot enter maintenance through its own member record", () => {
  const cluster = steadyCluster();
  const member = { id: 2, ...newMember("b", { dsn: "host=elsewhere", maintenance: { sinceMs: 1 } }) };
  cluster.apply({ type: "updateMember", member });
  assert.deepEqual(marked(cluster), []);
});

test("maintenance cannot start on the primary or during a failover, but can always end", () => {
  const cluster = steadyCluster();
  cluster.refused(on(1), "is-primary");
  cluster.refused(on(9), "unknown-member");
  cluster.apply(on(3));
  cluster.begin();
  cluster.refused(on(2), "in-progress");
  cluster.apply(off(3));
});

test("a node in maintenance reports in a failover and is not chosen, not even by name", () => {
  const cluster = steadyCluster();
  cluster.apply(on(3));
  cluster.refused({ type: "handover", from: cluster.first, target: 3 }, "not-electable");
  cluster.begin();
  const reports = new Map([
    [2, position({ token: cluster.first })],
    [3, position({ token: cluster.first, lsn: "1/0" })],
  ]);
  const action = decideLeader(leaderInput(cluster.state, { reports }));
  assert.equal(action.type === "propose" && action.command.type === "promote" && action.command.node, 2);
});

test("quorum mode: commits stop waiting for a node in maintenance, and commits that only it has are preserved", () => {
  const cluster = quorumCluster();
  cluster.apply(on(3));
  const token = cluster.state.current;
  const told = [
    gossip(1, { role: "primary", state: "running", token, writeLsn: "0/300" }),
    gossip(2, { token, receiveLsn: "0/300" }),
    gossip(3, { token, receiveLsn: "0/300" }),
  ];
  const heard: LeaderInput["gossip"] = new Map(told.map((one) => [one.id, { receivedAtMs: 100_000, gossip: one }]));
  const change = decideLeader(leaderInput(cluster.state, { gossip: heard }));
  assert(change.type === "propose" && change.command.type === "beginSetChange");
  assert.deepEqual([change.command.members, change.command.acks], [[1, 2], 1]);
  // The primary dies before that: b lacks what c has acknowledged.
  cluster.begin();
  const reports = new Map([
    [2, position({ token: cluster.first })],
    [3, position({ token: cluster.first, lsn: "1/0" })],
  ]);
  const action = decideLeader(leaderInput(cluster.state, { reports }));
  assert(action.type === "wait");
  assert.match(action.text, /^.*c has the best position but is in maintenance; end the maintenance or allow data loss/);
});

test("the risks of stopping a node are stated", () => {
  const members = (...names: string[]) => names.map((name, index) => fakeMember(index + 1, name));
  const three = members("a", "b", "c");
  assert.deepEqual(maintenanceRisks(primaryView({ members: three }), "b"), [
    "While b is down, the loss of one more node stops writes.",
    "b gives up its vote when it stops, and regains it only while the other voters have a majority.",
  ]);
  assert.deepEqual(maintenanceRisks(primaryView({ members: members("a", "b", "c", "d", "e") }), "b"), []);
  const lame = three.map((member) => (member.name === "c" ? fakeMember(3, "c", { state: "unreachable" }) : member));
  assert.deepEqual(maintenanceRisks(primaryView({ members: lame }), "b"), [
    "Stopping b leaves no majority and stops writes.",
    "No node can take over from a.",
  ]);
});

test("taking out the last synchronous standby states what quorum mode no longer guarantees", () => {
  const members = [
    fakeMember(1, "a"),
    fakeMember(2, "b", { state: "unreachable", maintenance: { sinceMs: 1 } }),
    fakeMember(3, "c"),
  ];
  const risks = maintenanceRisks(primaryView({ members, synchronous: "quorum" }), "c").join(" ");
  assert.match(risks, /keeps its vote in quorum mode.*acknowledged by a alone/);
});

/** The risks of stopping b, in a cluster of the primary a and standbys b, c... that differ from healthy voters as given. */
function risksOfB(synchronous: NodeView["synchronous"], ...standbys: Array<Partial<MemberView>>): string {
  const members = [{}, ...standbys].map((change, at) => fakeMember(at + 1, "abcde".charAt(at), change));
  return maintenanceRisks(primaryView({ members, synchronous }), "b").join(" ");
}

test("a learner is no risk to stop, and does not count towards the majority", () => {
  const learner = { raftRole: "learner" } as const;
  assert.equal(risksOfB("async", learner, {}), "");
  assert.equal(risksOfB("async", {}, {}, {}), "");
  assert.match(risksOfB("async", {}, {}, learner), /^While b is down, the loss of one more node stops writes/);
});

test("stopping the last other voter leaves the primary as the only one, or in quorum mode stops writes", () => {
  assert.match(risksOfB("async", {}), /^When b stops, a becomes the only voter\..*requires force-quorum/);
  assert.match(
    risksOfB("quorum", {}),
    /^Stopping b leaves no majority and stops writes, because a node keeps its vote/,
  );
});

test("another node in maintenance counts as a voter only while it runs, and never as a successor", () => {
  const maintenance = { sinceMs: 1 };
  assert.match(risksOfB("async", {}, { maintenance }), /^While b is down, .* No node can take over from a\.$/);
  assert.match(risksOfB("async", {}, { maintenance, state: "stopped" }), /^When b stops, a becomes the only voter/);
});

test("in quorum mode, no vote is given up, and a remaining standby keeps the guarantee unless it is tagged nosync", () => {
  assert.equal(risksOfB("quorum", {}, {}), "While b is down, the loss of one more node stops writes.");
  assert.match(risksOfB("quorum", {}, { tags: { ...tags, nosync: true } }), /No synchronous standby remains/);
});

function whileStopping(cluster: Cluster): LeaderInput {
  return leaderInput(cluster.state, {
    gossip: new Map([[3, { receivedAtMs: 100_000, gossip: gossip(3, { stopping: true }) }]]),
  });
}

test("a stopping node gives up its vote only in maintenance, with a live primary and a remaining majority", () => {
  const cluster = steadyCluster();
  assert.equal(surrenderVote(whileStopping(cluster)), null);
  cluster.apply(on(3));
  const input = whileStopping(cluster);
  const action = surrenderVote(input);
  assert.deepEqual(action?.type === "confChange" && action.change.ops, [{ type: "addLearner", id: 3 }]);
  assert.equal(surrenderVote({ ...input, ...silent }), null);
  const progress = input.raft.progress.filter(({ id }) => id === 3);
  assert.equal(surrenderVote({ ...input, raft: { ...input.raft, progress } }), null);
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  assert.equal(surrenderVote(whileStopping(cluster)), null);
});

test("quorum mode does not come into force while every standby has given up its vote", () => {
  const cluster = steadyCluster();
  cluster.apply(on(3));
  const input = leaderInput(cluster.state);
  assert.equal(postponesQuorumMode({ ...input, raft: { ...input.raft, voters: [1], learners: [2, 3] } }), true);
  assert.equal(postponesQuorumMode({ ...input, raft: { ...input.raft, voters: [1, 2], learners: [3] } }), false);
});
