import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { Recruit } from "../../../../../src/control/state/promotion.js";
import { beginSet, quorumCluster, settleSet, steadyCluster } from "../../fixtures.js";
import { type Change, down, elect, grantTo, heard, now, release } from "../../leader-fixtures.js";
import { at, crashed, five, late, leaseEnded, unfit } from "./builders.js";

test("a requested node with less WAL wins only once the quorum guarantee is in force", () => {
  const winner = (isInForce: boolean) => {
    const cluster = steadyCluster();
    const { first } = cluster;
    cluster.apply({ type: "durabilityMode", mode: "quorum" });
    beginSet(cluster, [1, 2, 3], 1);
    if (isInForce) settleSet(cluster);
    cluster.begin({ reason: "operator", target: 2 });
    return elect(cluster, { 1: at(first, "0/300"), 2: at(first, "0/200"), 3: at(first, "0/200") }, late);
  };
  assert.deepEqual([winner(false), winner(true)], ["promote 1", "promote 2"]);
});

test("in quorum mode, a switchover returns to the old primary if no standby gets its shutdown checkpoint", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  release(cluster, "0/300");
  cluster.begin({ reason: "switchover", target: 2, waitLsn: "0/300" });
  assert.equal(
    elect(cluster, { 1: at(first, "0/300"), 2: at(first, "0/200"), 3: at(first, "0/200") }, late),
    "promote 1",
  );
});

test("an operator's failover in quorum mode replaces the primary by the requested node, or else by the standby with the most WAL", () => {
  const winner = (target: number | null) => {
    const cluster = quorumCluster(five, 2);
    cluster.begin({ reason: "operator", target });
    const [least, more, most] = [at(cluster.first, "0/200"), at(cluster.first, "0/300"), at(cluster.first, "0/400")];
    return elect(cluster, { 1: most, 2: least, 3: more, 4: least, 5: least });
  };
  assert.deepEqual([winner(4), winner(null)], ["promote 4", "promote 3"]);
});

test("once a loss is accepted, the lowest ID wins a tie, whether or not it is in the set", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"], 1, [1, 3, 4]);
  cluster.begin({ reason: "operator", allowDataLoss: true });
  const level = at(cluster.first, "0/200");
  assert.equal(elect(cluster, { 2: level, 3: level }), "promote 2");
});

test("an asynchronous switchover prefers a node that has the shutdown checkpoint to a healthier one that lacks it", () => {
  for (const recruit of [{}, { target: 3 }, { allowDataLoss: true }]) {
    const cluster = steadyCluster();
    const { first } = cluster;
    release(cluster, "0/300");
    cluster.begin({ reason: "switchover", waitLsn: "0/300", ...recruit });
    // A new leader that has yet to hear from a would give c time to fetch its WAL.
    const change = { gossip: heard({ 2: unfit }), raft: { electedAtMs: now } };
    assert.equal(elect(cluster, { 1: down, 2: at(first, "0/300"), 3: at(first, "0/200") }, change), "promote 2");
  }
});

/** Asynchronous mode. Nobody could connect to a, which has shut down at 0/300. b is at 0/200, and c at 0/100. */
function afterUnreachable(lastCommit: string, recruit: Partial<Recruit> = {}, change: Change = {}): string {
  const cluster = steadyCluster();
  const { first } = cluster;
  cluster.begin({ reason: "not-renewed", target: 3, ...recruit });
  const given = { 1: at(first, "0/300"), 2: at(first, "0/200"), 3: at(first, "0/100") };
  return elect(cluster, given, { ...leaseEnded, gossip: heard({ 1: crashed(first, lastCommit) }), ...change });
}

test("a primary that nobody can connect to is replaced by a standby that has every commit, although it has more WAL", () => {
  assert.equal(afterUnreachable("0/200"), "promote 2");
});

// Checks invariant crash-keeps-commits.
test("a primary that nobody can connect to is chosen again if no standby fetches its last commits in time", () => {
  assert.match(afterUnreachable("0/280"), /waiting for a standby to fetch the last commits of a$/);
  assert.equal(afterUnreachable("0/280", {}, late), "promote 1");
});

test("a primary that merely failed to renew its lease is chosen again at once if it has the most WAL", () => {
  assert.equal(afterUnreachable("0/280", { target: null }), "promote 1");
});

test("if a primary that nobody can connect to stays down, the standby with the most WAL is promoted at once", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "not-renewed", target: 3 });
  assert.equal(elect(cluster, { 2: at(cluster.first, "0/300"), 3: at(cluster.first, "0/200") }), "promote 2");
});

test("in asynchronous mode, a requested node wins despite a problem that doctor reports", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", target: 2 });
  const level = at(cluster.first, "0/200");
  assert.equal(elect(cluster, { 2: level, 3: level }, { gossip: heard({ 2: unfit }) }), "promote 2");
});

test("in asynchronous mode, no WAL is given up because of one failed promotion, or for a node whose promotion has failed", () => {
  const afterFailureOf = (failed: number, ofB: Partial<Gossip>) => {
    const cluster = steadyCluster();
    const { first } = cluster;
    cluster.begin();
    cluster.promote(failed, first);
    cluster.begin({ reason: "open-timeout" });
    return elect(cluster, { 2: at(first, "0/300"), 3: at(first, "0/200") }, { gossip: heard({ 2: ofB }) });
  };
  assert.equal(afterFailureOf(2, {}), "promote 2");
  assert.equal(afterFailureOf(3, unfit), "promote 2");
  assert.equal(afterFailureOf(2, unfit), "promote 3");
});

test("in asynchronous mode, a healthier node does not win if it has missed a whole promotion", () => {
  const cluster = steadyCluster();
  const second = grantTo(cluster, 1, cluster.first);
  cluster.opened(3, "0/200");
  cluster.begin();
  const given = { 2: at(second, "0/300", { timeline: 3 }), 3: at(cluster.first, "0/200") };
  assert.equal(elect(cluster, given, { gossip: heard({ 2: unfit }) }), "promote 2");
});

// Checks invariant crash-keeps-commits.
test("in asynchronous mode, a healthier node wins if it has every commit, and is waited for while it can fetch them", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  cluster.begin();
  const after = (lastCommit: string, change: Change = {}) => {
    const gossip = heard({ 1: { ...crashed(first, lastCommit), crashWaitMs: 30_000 }, 2: unfit });
    return elect(cluster, { 2: at(first, "0/300"), 3: at(first, "0/200") }, { ...leaseEnded, gossip, ...change });
  };
  assert.equal(after("0/200"), "promote 3");
  assert.match(after("0/300"), /c lacks commits of a up to 0\/300; waiting/);
  assert.equal(after("0/300", late), "promote 2");
});

test("of several healthier nodes that may be promoted, the one with the most WAL wins", () => {
  const cluster = steadyCluster(five);
  const { first } = cluster;
  cluster.begin();
  const given = { 2: at(first, "0/500"), 3: at(first, "0/400"), 4: at(first, "0/200"), 5: at(first, "0/300") };
  const gossip = heard({
    1: { role: "primary", collations: { libc: "2.36" }, reliedOn: [] },
    2: unfit,
    3: { collations: { libc: "2.28" } },
  });
  assert.equal(elect(cluster, given, { ...late, gossip }), "promote 5");
});
