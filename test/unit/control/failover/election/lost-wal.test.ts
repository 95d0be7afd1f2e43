import assert from "node:assert/strict";
import { test } from "node:test";
import { admit } from "../../../../../src/control/failover/election/admit.js";
import { candidatesAmong, ceilingOf } from "../../../../../src/control/failover/election/evidence.js";
import { setForPromotion } from "../../../../../src/control/failover/quorum/sync-set.js";
import type { Report } from "../../../../../src/control/state/promotion.js";
import { type Cluster, leaderInput, quorumCluster, steadyCluster } from "../../fixtures.js";
import { type Change, elect, grantTo, heard, release, reports } from "../../leader-fixtures.js";
import { at, bound, committed, late } from "./builders.js";

/** The names of the candidates whose disks are taken to have lost WAL. */
function suspects({ state }: Cluster, given: Record<number, Report>, change: Change = {}): string[] {
  const admitted = admit(leaderInput(state, { reports: reports(given), ...change }));
  return candidatesAmong(admitted, state.members).flatMap(({ hasLostWal, member }) => (hasLostWal ? member.name : []));
}

test("between equal positions, a standby whose disk has lost WAL loses", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const level = at(cluster.first, "0/200");
  const gossip = heard({ 2: { token: cluster.first, replayLsn: "0/300" } });
  assert.equal(elect(cluster, { 2: level, 3: level }, { gossip }), "promote 3");
});

test("in quorum mode, a primary that has lost WAL yields to an intact standby that has every acknowledged commit", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const { first } = cluster;
  const given = { 1: at(first, "0/300"), 2: at(first, "0/200"), 3: at(first, "0/200") };
  assert.equal(elect(cluster, given), "promote 1");
  assert.equal(elect(cluster, given, { gossip: heard({ 1: committed(first, "0/400") }) }), "promote 2");
});

// Checks invariant quorum-keeps-commits.
test("a primary that comes back without its own marker does not count if a standby has replayed that marker", () => {
  const cluster = quorumCluster();
  const second = cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  const before = at(cluster.first, "0/300");
  const gossip = heard({ 3: { token: second, timeline: 3, replayLsn: "0/400" } }, 60_000);
  assert.match(elect(cluster, { 1: before, 2: before }, { ...late, gossip }), /1 more of b \(its disk has lost WAL/);
});

test("a former primary has lost WAL if it ends before its own shutdown checkpoint, but not before its predecessor's", () => {
  const cluster = steadyCluster();
  release(cluster, "0/300");
  cluster.begin();
  assert.deepEqual(suspects(cluster, { 1: at(cluster.first, "0/2F8") }), ["a"]);
  assert.deepEqual(suspects(cluster, { 1: at(cluster.first, "0/300") }), []);
  const second = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.opened(3, "0/200");
  cluster.begin();
  assert.deepEqual(suspects(cluster, { 2: at(second, "0/280", { timeline: 3 }) }), []);
});

test("a former primary has lost WAL if it ends before its successor's switch point", () => {
  const cluster = quorumCluster();
  cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  assert.deepEqual(suspects(cluster, { 1: at(cluster.first, "0/2F8") }), ["a"]);
  assert.deepEqual(suspects(cluster, { 1: at(cluster.first, "0/300") }), []);
});

test("a standby that has received part of a record puts the primary in doubt only in quorum mode, and until it reports", () => {
  const after = (cluster: ReturnType<typeof steadyCluster>, receiver: number, reporters: number[]) => {
    cluster.begin();
    const gossip = heard({ [receiver]: { token: cluster.first, receiveLsn: "0/208" } });
    return suspects(cluster, Object.fromEntries(reporters.map((id) => [id, at(cluster.first, "0/200")])), { gossip });
  };
  assert.deepEqual(after(quorumCluster(), 2, [1]), ["a"]);
  assert.deepEqual(after(quorumCluster(), 2, [1, 2]), []);
  assert.deepEqual(after(steadyCluster(), 2, [1]), []);
  assert.deepEqual(after(quorumCluster(), 1, [1]), [], "a node is not its own standby");
});

test("WAL that a standby has received from the next primary does not put the earlier one in doubt", () => {
  const cluster = quorumCluster();
  cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  const gossip = heard({ 3: { token: cluster.first, receiveLsn: "0/400" } });
  assert.deepEqual(suspects(cluster, { 1: at(cluster.first, "0/300") }, { gossip }), []);
});

// Checks invariant quorum-keeps-commits.
test("damaged WAL is assumed to hold commits of the newest primary, even if replay has not reached its marker", () => {
  const cluster = quorumCluster();
  const second = cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  const damaged = at(cluster.first, "0/280", { damagedUpTo: "0/500" });
  const beside = (lsn: string) => elect(cluster, { 1: at(second, lsn, { timeline: 3 }), 3: damaged });
  assert.match(beside("0/400"), /need 1 more of b, c \(its WAL is damaged from 0\/280 to 0\/500\)/);
  assert.equal(beside("0/500"), "promote 1");
  assert.match(
    elect(cluster, { 1: at(cluster.first, "0/900"), 3: damaged }, late),
    /need 1 more of b, c \(its WAL is damaged/,
  );
});

// Checks invariant quorum-keeps-commits.
test("one standby does not suffice because it is past the shutdown checkpoint of an earlier primary", () => {
  const cluster = quorumCluster();
  release(cluster, "0/300");
  const second = cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  assert.match(elect(cluster, { 3: at(second, "0/400", { timeline: 3 }) }, late), /would need 1 more/);
});

test("a restarted standby counts only when it has the WAL of a node outside the set", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"], 1, [1, 2, 3]);
  cluster.begin();
  const { first } = cluster;
  const given = (lsn: string) => ({
    2: at(first, lsn, { isUnverified: true }),
    3: at(first, lsn),
    4: at(first, "0/900"),
  });
  assert.match(elect(cluster, given("0/200"), late), /b \(it was restarted, and another node has WAL up to 0\/900\)/);
  assert.equal(elect(cluster, given("0/900"), late), "promote 2");
});

test("a restarted standby is promoted beside a standby that has never replayed a marker", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const given = { 2: at(cluster.first, "0/200", { isUnverified: true }), 3: at(null, "0/80", { timeline: 1 }) };
  assert.equal(elect(cluster, given, late), "promote 2");
});

test("a restarted node is not outweighed by WAL that failed promotions wrote before their markers", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  grantTo(cluster, 3, first);
  grantTo(cluster, 3, first);
  cluster.begin({ reason: "open-timeout" });
  const given = { 1: at(first, "0/200"), 2: at(first, "0/200"), 3: at(first, "0/900", { timeline: 4 }) };
  assert.equal(elect(cluster, given), "promote 1");
});

test("a restarted node is not outweighed by the marker of a promotion that no node could follow", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const token = grantTo(cluster, 2, first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  cluster.begin({ reason: "open-timeout" });
  const given = (more = {}) => ({
    1: at(first, "0/200", { isUnverified: true }),
    2: at(token, "0/260", { timeline: 3, isUnverified: true, ...more }),
    3: at(first, "0/200"),
  });
  assert.equal(elect(cluster, given({ unopenedFrom: { token: first, lsn: "0/200" } })), "promote 1");
  assert.equal(elect(cluster, given()), "promote 2", "b has opened, although the log does not say so");
});

test("a node whose switch point never reached the log is promoted again from its own marker", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const token = grantTo(cluster, 2, first);
  cluster.begin({ reason: "open-timeout" });
  const gossip = heard({ 1: bound(cluster, first, "0/200") });
  assert.equal(
    elect(cluster, { 2: at(token, "0/260", { timeline: 3 }), 3: at(first, "0/200") }, { gossip }),
    "promote 2",
  );
});

for (const isMarked of [true, false]) {
  const failure = isMarked ? "nobody can follow" : "fails before its switch point is logged";
  test(`a node that ${failure} is not chosen for ever once the old primary is back`, () => {
    const cluster = quorumCluster();
    const { first } = cluster;
    cluster.begin();
    let token = first;
    const winners = [];
    for (let round = 1; round <= 6; round++) {
      token = cluster.promote(2, token);
      cluster.grant();
      const timeline = 2 + round;
      if (isMarked) cluster.apply({ type: "marked", token, timeline, forkLsn: `0/${1 + round}00` });
      cluster.begin({ reason: "open-timeout" });
      const unopenedFrom = { token: first, lsn: "0/200" };
      const others = { 2: at(token, `0/${1 + round}60`, { timeline, unopenedFrom }), 3: at(first, "0/200") };
      // a is down during the first election.
      winners.push(elect(cluster, round === 1 ? others : { 1: at(first, "0/200"), ...others }, late));
    }
    assert.match(winners.at(-1) ?? "", /^promote [13]$/, winners.join(", "));
  });
}

test("a restarted node does not outweigh the WAL with which an unopened primary was chosen", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const token = grantTo(cluster, 2, first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/300" });
  cluster.begin({ reason: "operator", target: 3 });
  const restartedAt = (lsn: string) => at(first, lsn, { isUnverified: true });
  const given = {
    2: at(token, "0/360", { timeline: 3, unopenedFrom: { token: first, lsn: "0/300" } }),
    3: restartedAt("0/200"),
  };
  const { evidence } = admit(leaderInput(cluster.state, { reports: reports(given), ...late }));
  assert.deepEqual(ceilingOf({ evidence }, 3), { kind: "ceiling", node: 3, token: first, lsn: "0/300" });
});

test("a node outside the set wins if it has WAL that a restarted member cannot fetch after its failed promotion", () => {
  const cluster = quorumCluster(["a", "b", "c"], 1, [1, 2]);
  const { first } = cluster;
  cluster.begin();
  assert.equal(elect(cluster, { 2: at(first, "0/200"), 3: at(first, "0/300") }, late), "promote 2");
  cluster.promote(2, first);
  cluster.grant();
  cluster.begin();
  const given = { 2: at(first, "0/200", { timeline: 3, isUnverified: true }), 3: at(first, "0/300") };
  assert.equal(elect(cluster, given, late), "promote 3");
  assert.deepEqual(setForPromotion(leaderInput(cluster.state), cluster.state.members[2] ?? assert.fail()), {
    members: [1, 2, 3],
    acks: 1,
  });
  assert.match(elect(cluster, { 3: given[3] }, late), /would need 1 more of a, b/);
});
