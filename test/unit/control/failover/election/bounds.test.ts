import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip, WalBound } from "../../../../../src/control/peers/gossip.js";
import { hear } from "../../../../../src/control/peers/heard.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { type Cluster, gossip, position, quorumCluster, steadyCluster } from "../../fixtures.js";
import { down, elect, grantTo, heard, now } from "../../leader-fixtures.js";

type Founded = Cluster & { readonly first: Token };

const justBegun = { phaseSinceMs: now, outageSinceMs: now };

function bounded(cluster: Founded, change: Partial<WalBound> = {}): Partial<Gossip> {
  const election = cluster.state.current as Token;
  return { walBound: { election, token: cluster.first, timeline: 2, lsn: "0/200", ...change } };
}

function standbyOffer(cluster: Founded, endLsn: string): Partial<Gossip> {
  const election = cluster.state.current as Token;
  return { standbyOffer: { election, offer: { token: cluster.first, timeline: 2, endLsn } } };
}

const at = ({ first }: Founded, lsn: string, more = {}) => position({ token: first, lsn, ...more });

for (const [mode, create] of [
  ["quorum", quorumCluster],
  ["asynchronous", steadyCluster],
] as const) {
  test(`in ${mode} mode, a standby counts once another has reached its bound, but is no candidate`, () => {
    const cluster = create();
    cluster.begin();
    const change = { ...justBegun, gossip: heard({ 2: bounded(cluster) }) };
    assert.equal(elect(cluster, { 3: at(cluster, "0/200") }, change), "promote 3");
    assert.equal(elect(cluster, { 2: down, 3: at(cluster, "0/200") }, change), "promote 3");
    assert.match(
      elect(cluster, { 3: at(cluster, "0/1F8") }, change),
      /b \(it has yet to replay or hand over its WAL up to 0\/200/,
    );
    assert.match(elect(cluster, {}, change), /^no new primary yet/);
  });
}

test("a bound of an earlier election does not count", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const gossip = heard({ 2: bounded(cluster, { election: cluster.first }) });
  assert.match(elect(cluster, { 3: at(cluster, "0/200") }, { gossip }), /would need 1 more of a, b/);
});

test("a bound does not count if its node has gossiped a higher position before", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const before = heard({ 2: { token: cluster.first, replayLsn: "0/300" } });
  const restored = new Map([[2, hear(gossip(2, bounded(cluster)), 2, before, now)]]);
  assert.match(elect(cluster, { 3: at(cluster, "0/200") }, { gossip: restored }), /would need 1 more of a, b/);
});

test("a higher LSN under an older marker does not reach a bound", () => {
  const cluster = quorumCluster();
  const second = grantTo(cluster, 1, cluster.first);
  cluster.begin();
  const gossip = heard({ 2: bounded(cluster, { token: second }) });
  assert.match(elect(cluster, { 3: at(cluster, "0/900") }, { gossip }), /would need 1 more/);
});

test("a node that has the position at which an unopened holder was chosen has every commit", () => {
  const cluster = quorumCluster();
  grantTo(cluster, 2, cluster.first);
  cluster.begin({ reason: "operator" });
  const gossip = heard({ 2: bounded(cluster) });
  assert.equal(elect(cluster, { 3: at(cluster, "0/200") }, { gossip }), "promote 3");
  assert.match(elect(cluster, { 3: at(cluster, "0/100") }, { gossip }), /^no new primary yet/);
});

test("an election waits for its target while that replays or can fetch WAL, and for a limited time", () => {
  const cluster = quorumCluster(["a", "b", "c", "d", "e"], 2);
  cluster.begin({ reason: "operator", target: 3 });
  const offering = standbyOffer(cluster, "0/200");
  const level = { 1: at(cluster, "0/200"), 2: at(cluster, "0/200"), 4: at(cluster, "0/200"), 5: at(cluster, "0/200") };
  const behind = { ...level, 3: at(cluster, "0/100") };
  const after = (ms: number, other: Partial<Gossip>) => ({
    ...justBegun,
    phaseSinceMs: now - ms,
    gossip: heard({ 2: other, 3: {} }),
  });
  assert.match(elect(cluster, level, after(6000, {})), /waiting for c to replay its WAL$/);
  assert.match(elect(cluster, level, after(8000, {})), /^promote [24]$/);
  assert.match(elect(cluster, { ...level, 3: down }, after(0, {})), /^promote [24]$/);
  assert.match(elect(cluster, behind, after(2000, offering)), /waiting for c to fetch the WAL that it lacks$/);
  assert.match(elect(cluster, behind, after(2000, {})), /^promote [24]$/);
  assert.match(elect(cluster, behind, after(4000, offering)), /^promote [24]$/);
});

test("an operator is told the command that accepts a loss, once the wait is unusual and if that would end it", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator", target: 3 });
  const given = { 3: at(cluster, "0/200") };
  const overdue = { outageSinceMs: now - 5000 };
  assert.match(elect(cluster, given, overdue), /run "pg_replica failover --candidate c --allow-data-loss"$/);
  assert.doesNotMatch(elect(cluster, given, justBegun), /allow-data-loss/);
  assert.doesNotMatch(elect(cluster, {}, overdue), /allow-data-loss/);
});

test("between equal positions, a standby whose pledge was slow loses", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const taking = (b: number, c: number) =>
    elect(cluster, { 2: at(cluster, "0/200", { pledgeMs: b }), 3: at(cluster, "0/200", { pledgeMs: c }) });
  assert.equal(taking(900, 30), "promote 3");
  assert.equal(taking(900, 2000), "promote 2");
  assert.equal(taking(200, 30), "promote 2");
});

test("what a restarted primary offers as a standby does not prove that a node has every commit", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator", target: 2 });
  const restored = heard({ 1: { ...standbyOffer(cluster, "0/100"), applied: 1000 } });
  const change = { gossip: restored, mayGrant: { ok: true, why: "" } };
  assert.match(elect(cluster, { 2: at(cluster, "0/200") }, change), /would need 1 more/);
});

test("under the quorum guarantee, the last primary's offer proves nothing, because its disk may have lost WAL", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator" });
  for (const more of [{}, { isFinal: true }] as const) {
    const walOffer = { token: cluster.first, timeline: 2, endLsn: "0/200", ...more };
    const lastCommit = { token: cluster.first, lsn: "0/200" };
    const gossip = heard({ 1: { walOffer, lastCommit, applied: 1000 } });
    const change = { gossip, mayGrant: { ok: true, why: "" } };
    assert.match(elect(cluster, { 2: at(cluster, "0/200") }, change), /would need 1 more/);
  }
});
