import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { notUnderstood, protocolChange, protocolOf, whyTooOld } from "../../../../src/control/consensus/protocol.js";
import { applyCommand } from "../../../../src/control/consensus/state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import { newMember, steadyCluster } from "../fixtures.js";

const raft = { voters: [1, 2, 3], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
const raise = { type: "raiseProtocol", protocol: 6, members: [1, 2, 3] } as const;
const addWitness = { type: "addMember", systemIdentifier: null, member: newMember("w", { kind: "witness" }) } as const;

test("a new cluster starts with the protocol of its founder", () => {
  const system = { clusterId: "c", systemIdentifier: "1", serverMajor: 15, leaseMs: 1000 };
  const command = { type: "bootstrap", ...system, member: newMember("a"), protocol: 6, atMs: 0, by: "a" } as const;
  assert.equal(applyCommand(emptyControlState(), command, { term: 1, index: 1 }).state.protocol, 6);
});

test("the protocol is raised once every node that receives the log has announced it", () => {
  const cluster = steadyCluster();
  const withFourth = (spoken: number | undefined) => (id: number) => (id === 4 ? spoken : 6);
  assert.deepEqual(protocolChange(cluster.state, raft, withFourth(5)), raise);
  assert.equal(protocolChange(cluster.state, { ...raft, learners: [4] }, withFourth(5)), null, "a removed member");
  cluster.apply(addWitness);
  for (const spoken of [5, undefined]) assert.equal(protocolChange(cluster.state, raft, withFourth(spoken)), null);
  const change = protocolChange(cluster.state, raft, withFourth(7));
  assert.ok(change);
  cluster.apply(change);
  assert.equal(decodeState(encodeState(cluster.state)).protocol, 6);
  assert.equal(protocolChange(cluster.state, raft, withFourth(7)), null);
});

test("the entry is refused if a node has joined since, and a repetition changes nothing", () => {
  const cluster = steadyCluster();
  cluster.apply(addWitness);
  assert.deepEqual([cluster.try(raise).ok, protocolOf(cluster.state)], [false, 5]);
  cluster.apply({ ...raise, members: [1, 2, 3, 4] });
  const { state } = cluster;
  cluster.apply(raise);
  assert.equal(cluster.state, state);
});

// Tests invariant entries-are-understood.
test("an entry of protocol 6 waits until the cluster speaks that, and then a node of protocol 5 is refused", () => {
  const cluster = steadyCluster();
  const older = { type: "cancelHandover", from: cluster.first, text: "" } as const;
  const newer = { ...older, fact: { kind: "canceledByOperator" } } as const;
  assert.deepEqual([notUnderstood(cluster.state, older), whyTooOld(cluster.state, 5)], [null, null]);
  assert.equal(notUnderstood(cluster.state, newer)?.code, "old-member");
  cluster.apply(raise);
  assert.deepEqual([notUnderstood(cluster.state, newer), whyTooOld(cluster.state, 6)], [null, null]);
  assert.match(whyTooOld(cluster.state, 5) ?? "", /has moved to version 6.*upgrade pg_replica on that node/);
});
