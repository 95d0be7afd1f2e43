import assert from "node:assert/strict";
import { test } from "node:test";
import type { Token } from "../../../../../src/control/values/token.js";
import { newMember, position, quorumCluster, steadyCluster } from "../../fixtures.js";
import { down, elect, heard, release, retag } from "../../leader-fixtures.js";

const restarted = (token: Token) => {
  const report = position({ token, followedSinceStart: false });
  return { 2: report, 3: report };
};

test("a silent node never counts as an answer, however long it takes", () => {
  const cluster = steadyCluster();
  cluster.begin();
  assert.match(elect(cluster, { 2: position({ token: cluster.first }) }, { phaseSinceMs: 0 }), /1 of 2 needed/);
});

test("a learner is neither counted nor named as missing", () => {
  const cluster = steadyCluster(["a", "b", "c", "d"]);
  cluster.begin();
  const level = position({ token: cluster.first });
  const raft = { voters: [1, 2, 3], learners: [4] };
  assert.match(elect(cluster, { 2: level, 4: level }, { raft }), /1 of 2 needed .* waiting for a, c$/);
});

test("in asynchronous mode, an operator's failover after a full restart waits for the last primary", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator" });
  assert.match(
    elect(cluster, restarted(cluster.first), { maximumLagTimeMs: 10_000 }),
    /may be far behind.*waiting for a/,
  );
});

test("after a full restart, a last primary that was removed is not waited for", () => {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.apply({ type: "removeMember", id: 1 });
  assert.equal(elect(cluster, restarted(cluster.first), { maximumLagTimeMs: 10_000 }), "promote 2");
});

test("a switchover with restarted standbys waits for the shutdown checkpoint", () => {
  const cluster = steadyCluster();
  release(cluster, "0/300");
  cluster.begin({ reason: "switchover", waitLsn: "0/300" });
  assert.match(elect(cluster, restarted(cluster.first)), /no node has replayed 0\/300/);
});

test("only the last primary forgoes the grace period by announcing that its server has stopped", () => {
  const cluster = steadyCluster(["a", "b", "c", "w1", "w2"]);
  cluster.begin();
  const stopped = { role: "stopped", endOf: cluster.first } as const;
  const change = { firstReportMs: 99_999, gossip: heard({ 1: stopped, 3: stopped }) };
  assert.match(elect(cluster, { 2: position({ token: cluster.first }) }, change), /waiting a moment for c$/);
});

test("only an eligible standby that has the shutdown checkpoint ends the grace period", () => {
  const cluster = steadyCluster(["a", "b", "c", "w1", "w2"]);
  release(cluster, "0/300");
  cluster.begin({ reason: "released" });
  const at = (lsn: string) => position({ token: cluster.first, lsn });
  const early = { firstReportMs: 99_999 };
  assert.equal(elect(cluster, { 1: down, 2: at("0/300") }, early), "promote 2");
  assert.match(elect(cluster, { 1: down, 2: at("0/2FF") }, early), /waiting a moment for c$/);
  assert.match(elect(cluster, { 1: at("0/300") }, early), /waiting a moment for b, c$/);
  retag(cluster, 2, { nofailover: true });
  assert.match(elect(cluster, { 1: at("0/300"), 2: at("0/300") }, early), /waiting a moment for c$/);
});

test("a member of the set whose disk was replaced is still missing from the election", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const replacement = cluster.add(newMember("c", { incarnation: "new" }));
  cluster.apply({ type: "removeMember", id: 3 });
  const level = position({ token: cluster.first });
  assert.match(elect(cluster, { 2: level, [replacement]: level }), /need 1 more of a, node 3 \(removed\), or a alone/);
});

test("after a clean shutdown, only the node that would win a tie is promoted without waiting for the others", () => {
  for (const [target, favorite, other] of [
    [null, 2, 3],
    [3, 3, 2],
  ] as const) {
    const cluster = steadyCluster();
    release(cluster, "0/200");
    cluster.begin({ target });
    const alone = (id: number) =>
      elect(cluster, { [id]: position({ token: cluster.first }) }, { firstReportMs: 100_000 });
    assert.equal(alone(favorite), `promote ${favorite}`);
    assert.match(alone(other), /waiting a moment for/);
  }
});

test("the leader allows distant standbys a round trip to report their positions", () => {
  const cluster = steadyCluster(["a", "b", "c", "w1", "w2"]);
  cluster.begin();
  const after = (ms: number, roundTripMs: number) =>
    elect(cluster, { 1: down, 2: position({ token: cluster.first }) }, { firstReportMs: 100_000 - ms, roundTripMs });
  assert.deepEqual([after(260, 0), after(350, 250)], ["promote 2", "promote 2"]);
  assert.match(after(260, 250), /waiting a moment for c$/);
});
