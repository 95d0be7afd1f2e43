import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { protocolChange, protocolOf, whyTooOld } from "../../../../src/control/consensus/protocol.js";
import { applyCommand } from "../../../../src/control/consensus/state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import { newMember, steadyCluster } from "../fixtures.js";

const raft = { voters: [1, 2, 3], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
const raise = { type: "raiseProtocol", protocol: 7, members: [1, 2, 3] } as const;
const addWitness = { type: "addMember", systemIdentifier: null, member: newMember("w", { kind: "witness" }) } as const;

test("a new cluster starts with the protocol and the mode of its founder", () => {
  const system = { clusterId: "c", systemIdentifier: "1", serverMajor: 15, leaseMs: 1000 };
  const command = { type: "bootstrap", ...system, member: newMember("a"), protocol: 7, atMs: 0, by: "a" } as const;
  for (const mode of ["quorum", "async"] as const) {
    const founded = applyCommand(emptyControlState(), { ...command, mode }, { term: 1, index: 1 }).state;
    const { protocol, durability } = decodeState(encodeState(founded));
    assert.deepEqual([protocol, durability.mode, durability.isChosen === true], [7, mode, mode === "async"]);
  }
});

test("the protocol is raised once every node that receives the log has announced it", () => {
  const cluster = steadyCluster();
  const withFourth = (spoken: number | undefined) => (id: number) => (id === 4 ? spoken : 7);
  assert.deepEqual(protocolChange(cluster.state, raft, withFourth(6)), raise);
  assert.equal(protocolChange(cluster.state, { ...raft, learners: [4] }, withFourth(6)), null, "a removed member");
  cluster.apply(addWitness);
  for (const spoken of [6, undefined]) assert.equal(protocolChange(cluster.state, raft, withFourth(spoken)), null);
  const change = protocolChange(cluster.state, raft, withFourth(8));
  assert.ok(change);
  cluster.apply(change);
  assert.equal(decodeState(encodeState(cluster.state)).protocol, 7);
  assert.equal(protocolChange(cluster.state, raft, withFourth(8)), null);
});

test("the entry is refused if a node has joined since, and a repetition changes nothing", () => {
  const cluster = steadyCluster();
  cluster.apply(addWitness);
  assert.deepEqual([cluster.try(raise).ok, protocolOf(cluster.state)], [false, 6]);
  cluster.apply({ ...raise, members: [1, 2, 3, 4] });
  const { state } = cluster;
  cluster.apply(raise);
  assert.equal(cluster.state, state);
});

// Tests invariant entries-are-understood.
test("a node of the release before is refused once the cluster has moved to the new protocol", () => {
  const cluster = steadyCluster();
  assert.equal(whyTooOld(cluster.state, 6), null);
  cluster.apply(raise);
  assert.equal(whyTooOld(cluster.state, 7), null);
  assert.match(whyTooOld(cluster.state, 6) ?? "", /has moved to version 7.*upgrade pg_replica on that node/);
});
