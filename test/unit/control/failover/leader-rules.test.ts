/** The exceptions in the leader's rules (docs/internals/protocol.md section 2), and what it reports while it waits. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { Cluster, leaderInput, quorumCluster, silent, steadyCluster } from "../fixtures.js";
import { type Change, decide, grantTo, heard, now, pause, release, responding, retag } from "../leader-fixtures.js";

const backAsStandby = (agoMs?: number) => ({ gossip: heard({ 1: { role: "standby" } }, agoMs) });

function shutDownWithPermit(names?: readonly string[]) {
  const cluster = steadyCluster(names);
  cluster.apply({ type: "permitRestart", token: cluster.first, shutdownLsn: "0/500" });
  return cluster;
}

test("the leader waits until the cluster is bootstrapped", () => {
  assert.equal(decide(new Cluster()), "waiting for the cluster to be bootstrapped");
});

test("a primary that returns as a standby is the target of the election only while failover is paused", () => {
  const released = steadyCluster();
  release(released);
  for (const cluster of [released, shutDownWithPermit()]) {
    assert.equal(decide(cluster, backAsStandby()), "begin released");
    pause(cluster);
    assert.equal(decide(cluster, backAsStandby()), "begin released for 1");
    assert.match(decide(cluster, backAsStandby(1001)), /waiting for it: automatic failover is paused/);
  }
});

test("a pause does not restart the promotion of a node that is still in recovery", () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  pause(cluster);
  const gossip = heard({ 2: { role: "promoting" } });
  assert.equal(decide(cluster, { phaseSinceMs: now - 5000, gossip }), "waiting for b to accept writes");
});

test("the leader reports that it waits for a requested restart", () => {
  const gossip = heard({ 1: { role: "stopped", restartWaitMs: 20_000 } });
  assert.equal(
    decide(shutDownWithPermit(), { ...silent, gossip }),
    'waiting for a to restart; to replace it now, run "pg_replica failover"',
  );
});

test("the leader reports a primary that has shut down only if no failover will follow", () => {
  const cluster = shutDownWithPermit();
  assert.equal(decide(cluster), "");
  pause(cluster);
  assert.equal(decide(cluster), "a has shut down; waiting for it: automatic failover is paused");
  assert.equal(decide(shutDownWithPermit(["a"])), "a has shut down; waiting for it: no other data node is available");
});

test("the leader names the tags that keep it from replacing a silent primary", () => {
  const cluster = steadyCluster(["a", "b", "w"]);
  retag(cluster, 2, { nofailover: true });
  assert.equal(decide(cluster, silent), "a is not responding as the primary; waiting for it: b is tagged nofailover");
});

test("a late switchover is not canceled once the primary has stopped renewing", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  pause(cluster);
  assert.equal(decide(cluster, { switchoverSinceMs: 0 }), "cancelHandover");
  assert.match(decide(cluster, { switchoverSinceMs: 0, ...silent }), /^a is not responding as the primary/);
});

test("a leader that is shutting down for a switchover does not suspect itself", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  const change = { ...silent, selfId: 1, switchoverSinceMs: now - 2000 };
  assert.equal(decide(cluster, change), "waiting for a to shut down for the switchover");
});

test("history names the target of a switchover", () => {
  for (const [target, expected] of [
    [3, /switchover from a to c\.$/],
    [null, /switchover from a to the most advanced node\.$/],
  ] as const) {
    const cluster = steadyCluster();
    cluster.apply({ type: "handover", from: cluster.first, target });
    release(cluster, "0/300");
    const action = decideLeader(leaderInput(cluster.state));
    assert.ok(action.type === "propose" && action.command.type === "begin");
    assert.match(action.command.text, expected);
  }
});

test("the open timeout applies to a chosen node although its predecessor has released", () => {
  const cluster = steadyCluster();
  release(cluster);
  cluster.begin();
  cluster.promote(2, cluster.first);
  assert.equal(decide(cluster, { phaseSinceMs: now - 10_001 }), "begin open-timeout");
});

test("the open timeout is suspended only while another live node is being copied from a live holder", () => {
  const cluster = steadyCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  const copied = (id: number, agoMs?: number) => heard({ [id]: { state: "rejoining" } }, agoMs);
  const late = (change: Change) => decide(cluster, { phaseSinceMs: 0, selfId: 2, raft: responding(), ...change });
  assert.match(late({ gossip: copied(1), raft: responding(1) }), /^waiting for b to accept writes/);
  assert.equal(late({ gossip: copied(1), selfId: 1 }), "begin open-timeout", "the holder is dead");
  assert.equal(late({ gossip: copied(1, 10_001) }), "begin open-timeout", "the standby died during the copy");
  assert.equal(late({ gossip: copied(2) }), "begin open-timeout", "the holder itself is being copied");
  assert.equal(late({}), "begin open-timeout", "no node is being copied");
});

test("a holder that does not write its marker times out although every standby is rejoining", () => {
  const cluster = quorumCluster();
  const token = grantTo(cluster, 2, cluster.first);
  const gossip = heard({ 1: { state: "rejoining" }, 3: { state: "rejoining" } });
  const late = () => decide(cluster, { phaseSinceMs: 0, selfId: 2, raft: responding(1, 3), gossip });
  assert.equal(late(), "begin open-timeout");
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  assert.match(late(), /^waiting for b to accept writes/);
});

test("a holder's reason for not opening is shown only if it is recent and for the current token", () => {
  const cluster = steadyCluster();
  const token = grantTo(cluster, 2, cluster.first);
  const shown = (under: typeof token, agoMs: number) =>
    decide(cluster, { gossip: heard({ 2: { promotionWait: { token: under, reason: "run VACUUM" } } }, agoMs) });
  assert.match(shown(token, 1000), /run VACUUM$/);
  assert.equal(shown(token, 1001), "waiting for b to accept writes");
  assert.equal(shown(cluster.first, 0), "waiting for b to accept writes");
});

test("the cause of a refused promotion is still shown after later events", () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  release(cluster, null, "The hook refused.");
  pause(cluster);
  assert.equal(decide(cluster), "b gave up its promotion; automatic failover is paused. The hook refused.");
});

test("in quorum mode, the leader names the standbys that a written marker has to reach", () => {
  const waiting = "waiting for b to accept writes";
  for (const [cluster, detail] of [
    [quorumCluster(), ": its first commit has to reach 1 of a, c besides the primary b"],
    [steadyCluster(), ""],
  ] as const) {
    const token = grantTo(cluster, 2, cluster.first);
    assert.equal(decide(cluster), waiting);
    cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
    assert.equal(decide(cluster), waiting + detail);
  }
});

test("quorum mode is postponed while the only standby has surrendered its vote", () => {
  const cluster = steadyCluster(["a", "b"]);
  cluster.apply({ type: "maintenance", id: 2, on: true });
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  assert.equal(decide(cluster, { raft: { voters: [1], learners: [2] } }), "");
  assert.equal(decide(cluster), "beginSetChange");
});

test("leadership is transferred only to another node that is a responsive, caught-up voter", () => {
  const cluster = steadyCluster();
  cluster.failover(3, cluster.first, 3, "0/200");
  const open = (change: Change = {}) => decide(cluster, { phaseSinceMs: 0, ...change });
  const withHolder = (match: number, recentActive: boolean) => ({
    raft: { progress: [...responding(1, 2).progress, { id: 3, match, recentActive }] },
  });
  assert.equal(open(withHolder(34, true)), "transfer to 3");
  assert.equal(open(withHolder(33, true)), "");
  assert.equal(open(withHolder(50, false)), "");
  assert.equal(open({ selfId: 3 }), "");
  assert.equal(open({ raft: { votersOutgoing: [1, 2] } }), "");
  retag(cluster, 3, { novote: true, nofailover: true });
  assert.equal(open({ raft: { voters: [1, 2], learners: [3], ...responding(1, 2, 3) } }), "");
});

test("leadership is not transferred to a primary that is silent, switching over or has released its lease", () => {
  const cluster = steadyCluster();
  pause(cluster);
  const open = (change: Change = {}) => decide(cluster, { selfId: 2, phaseSinceMs: 0, ...change });
  assert.equal(open(), "transfer to 1");
  assert.match(open(silent), /^a is not responding as the primary/);
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  assert.equal(open({ switchoverSinceMs: now }), "");
  cluster.apply({ type: "cancelHandover", from: cluster.first, text: "" });
  release(cluster);
  assert.match(open(), /^a has stopped accepting writes/);
});
