import assert from "node:assert/strict";
import { test } from "node:test";
import { hear } from "../../../../../src/control/peers/heard.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { beginSet, gossip, newCluster, position, quorumCluster, steadyCluster } from "../../fixtures.js";
import {
  decide,
  down,
  elect,
  grantTo,
  heard,
  pause,
  promotion,
  release,
  responding,
  retag,
  sighted,
} from "../../leader-fixtures.js";

const at = (token: Token, lsn = "0/200") => position({ token, lsn });

test("a promotion records the chosen position, the estimated loss and the reason", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const token = cluster.begin({ reason: "operator", target: 3 });
  const level = position({ token: first, lastPrimaryLsn: "0/200" });
  assert.deepEqual(promotion(cluster, { 2: level, 3: level }), {
    type: "promote",
    token,
    node: 3,
    parent: first,
    lsn: "0/200",
    loss: { bytes: 0, transactions: null, exact: false },
    text: "Promoting node c, which has the most recent data of the available nodes.",
  });
});

test("the loss is estimated from the highest position that any node knows of the old primary", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const knowing = (lastPrimaryLsn: string) => position({ token: cluster.first, lastPrimaryLsn });
  const gossip = heard({ 1: { role: "primary", writeLsn: "0/210" } });
  const { loss, text } = promotion(cluster, { 2: knowing("0/300"), 3: knowing("0/220") }, { gossip });
  assert.equal(loss?.bytes, 256);
  assert.match(text, / It is 256 bytes behind the old primary's last known position\. Node b may lack commits of a/);
});

test("no loss is recorded if no node has ever held the lease", () => {
  const cluster = newCluster();
  cluster.begin({ reason: "bootstrap" });
  assert.ok(!("loss" in promotion(cluster, { 1: position(), 2: position() })));
  cluster.promote(1, null);
  cluster.begin({ reason: "not-renewed" });
  assert.ok(!("loss" in promotion(cluster, { 2: position(), 3: position() })));
});

test("accepting data loss during an asynchronous switchover forces a target that lacks the shutdown checkpoint", () => {
  const cluster = steadyCluster();
  release(cluster, "0/300");
  const token = cluster.begin({ reason: "switchover", target: 3, waitLsn: "0/300" });
  const given = { 2: at(cluster.first, "0/300"), 3: at(cluster.first) };
  assert.equal(elect(cluster, given), "promote 2");
  cluster.apply({ type: "amendRecruit", token, target: 3, allowDataLoss: true, text: "" });
  const { node, loss } = promotion(cluster, given);
  assert.deepEqual([node, loss?.bytes], [3, 256]);
});

test("in asynchronous mode, accepting data loss does not lower the number of answers needed", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", allowDataLoss: true });
  assert.match(elect(cluster, { 2: at(cluster.first) }), /1 of 2 needed data nodes have answered/);
});

test("with too few positions and data loss accepted, live nodes still get the grace period", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator", allowDataLoss: true });
  const after = (firstReportMs: number) => elect(cluster, { 1: down, 2: at(cluster.first) }, { firstReportMs });
  assert.equal(after(99_901), "no new primary yet: waiting a moment for c");
  assert.equal(after(99_900), "promote 2");
});

test("accepting data loss does not promote a node that is tagged nofailover", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  retag(cluster, 1, { nofailover: true });
  retag(cluster, 2, { nofailover: true });
  cluster.begin({ reason: "operator", allowDataLoss: true });
  assert.match(elect(cluster, { 2: at(first) }), /no node that can be promoted has reported/);
  const withoutC = elect(cluster, { 1: at(first), 2: at(first), 3: { kind: "rejoining" } });
  assert.match(withoutC, /a has the best position but is tagged nofailover/);
});

test("in quorum mode, history mentions an accepted loss only if the chosen node is behind", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator", target: 2, allowDataLoss: true });
  const textWith = (lsn: string) => promotion(cluster, { 2: at(cluster.first), 3: at(cluster.first, lsn) }).text;
  assert.match(textWith("0/300"), /^Promoting node b\b.*accepted the loss of commits that c has/);
  assert.doesNotMatch(textWith("0/200"), /loss/);
});

test("a node that is ranked at its switch point is promoted from its real position", () => {
  const cluster = quorumCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  cluster.begin({ reason: "open-timeout" });
  const behind = at(cluster.first, "0/180");
  const { node, parent, lsn } = promotion(cluster, { 1: behind, 2: at(token, "0/260"), 3: behind });
  assert.deepEqual({ node, parent, lsn }, { node: 2, parent: token, lsn: "0/260" });
});

test("the wait for a primary that restarted during a pause ends with the pause", () => {
  const cluster = steadyCluster();
  pause(cluster);
  cluster.begin({ reason: "released", target: 1 });
  const others = { 2: at(cluster.first), 3: at(cluster.first) };
  assert.match(elect(cluster, others), /paused; waiting for a/);
  pause(cluster, false);
  assert.equal(elect(cluster, others), "promote 2");
});

test("an operator's failover does not wait for a target that has not reported, even while paused", () => {
  const cluster = steadyCluster(["a", "b", "c", "w1", "w2"]);
  pause(cluster);
  cluster.begin({ reason: "operator", target: 3 });
  assert.equal(elect(cluster, { 2: at(cluster.first) }), "promote 2");
});

test("a switchover stops waiting for a target that has no position or can no longer be promoted", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "switchover", target: 3, waitLsn: "0/200" });
  const others = { 1: { kind: "rejoining" }, 2: at(cluster.first) } as const;
  assert.match(elect(cluster, others), /waiting for c, the target/);
  assert.equal(elect(cluster, { ...others, 3: down }), "promote 2");
  retag(cluster, 3, { nofailover: true });
  assert.equal(elect(cluster, others), "promote 2");
});

test("the best node is not passed over after two promotions that succeeded", () => {
  const cluster = steadyCluster();
  const token = cluster.failover(1, cluster.first, 3, "0/180");
  cluster.begin();
  assert.equal(elect(cluster, { 1: at(token, "0/300"), 2: at(token) }), "promote 1");
});

test("the best node is not passed over after a cluster's first promotion has failed", () => {
  const cluster = newCluster();
  grantTo(cluster, 1, null);
  cluster.begin({ reason: "open-timeout" });
  assert.equal(elect(cluster, { 1: position({ lsn: "0/300" }), 2: position() }), "promote 1");
});

test("a node that failed to open twice yields only within the lag limit, counted from it and from the old primary", () => {
  const cluster = steadyCluster();
  const token = cluster.first;
  grantTo(cluster, 2, token);
  grantTo(cluster, 2, token);
  cluster.begin({ reason: "released" });
  const chosen = (maximumLagOnFailover: number, lastPrimaryLsn: string | null) =>
    elect(
      cluster,
      { 2: position({ token, lsn: "0/300", lastPrimaryLsn }), 3: at(token) },
      { maximumLagOnFailover, gossip: heard({ 3: sighted(token) }) },
    );
  assert.equal(chosen(-1, null), "promote 3");
  assert.equal(chosen(256, null), "promote 3");
  assert.equal(chosen(255, null), "promote 2");
  assert.equal(chosen(256, "0/301"), "promote 2");
});

/** A standby cluster took over at 0/400 on timeline 4, and a has been granted its lease. No node has a marker yet. */
function takenOver() {
  const cluster = steadyCluster();
  const from = () => cluster.state.current as Token;
  const upstream = { dsn: "host=up", slot: "standby", restoreCommand: null };
  cluster.apply({ type: "setUpstream", from: from(), upstream, discardsHistory: true, text: "" });
  const handover = { marker: null, timeline: 4, lsn: "0/400", planned: true };
  cluster.apply({ type: "promoteCluster", from: from(), node: 1, ...handover, text: "" });
  cluster.grant();
  return cluster;
}

const complete = position({ timeline: 4, lsn: "0/400" });

test("after a swap of roles, the election waits for a node with the other cluster's last WAL", () => {
  const cluster = takenOver();
  cluster.begin({ reason: "not-renewed" });
  const behind = position({ timeline: 4, lsn: "0/300" });
  const raft = responding(2, 3);
  assert.match(elect(cluster, { 2: behind, 3: behind }, { raft }), /the last WAL of the cluster that handed over/);
  assert.equal(elect(cluster, { 2: behind, 3: complete }, { raft }), "promote 3");
});

test("after a swap of roles, a node on an abandoned timeline does not win a quorum election by its LSN", () => {
  const chosen = (members: readonly number[], allowDataLoss: boolean) => {
    const cluster = takenOver();
    cluster.apply({ type: "durabilityMode", mode: "quorum" });
    cluster.apply({ type: "configure", base: 0, document: { quorum: { second_site: "preferred" } }, summary: "" });
    beginSet(cluster, members, members.length === 1 ? 0 : 1);
    cluster.begin({ reason: "not-renewed", allowDataLoss });
    return elect(cluster, { 2: position({ timeline: 3, lsn: "0/900" }), 3: complete });
  };
  assert.equal(chosen([1, 2, 3], false), "promote 3");
  assert.equal(chosen([1, 3], false), "promote 3", "it is outside the set");
  assert.equal(chosen([1], true), "promote 3", "too few positions, with the loss accepted");
});

test("in quorum mode, a standby that was restored to before a marker does not count towards an election", () => {
  const cluster = quorumCluster();
  const second = cluster.failover(2, cluster.first, 3, "0/200");
  cluster.begin();
  const reported = new Map(heard({ 3: { token: second, timeline: 3, replayLsn: "0/300" } }));
  reported.set(3, hear(gossip(3, { token: cluster.first, replayLsn: "0/180" }), 3, reported, 99_999));
  const given = {
    1: position({ token: second, lsn: "0/250", timeline: 3 }),
    3: position({ token: cluster.first, lsn: "0/180" }),
  };
  assert.match(elect(cluster, given, { gossip: reported }), /need 1 more of .*c \(its disk has lost WAL/);
  assert.equal(elect(cluster, given), "promote 1");
});

test("during a pause, no other node replaces a restarted primary that has failed to open twice", () => {
  const cluster = steadyCluster();
  pause(cluster);
  for (let attempt = 0; attempt < 3; attempt++) {
    release(cluster);
    cluster.begin({ reason: "released", target: 1 });
    if (attempt === 2) break;
    cluster.promote(1, cluster.first);
    cluster.grant();
  }
  const level = position({ token: cluster.first, lsn: "0/200" });
  assert.equal(elect(cluster, { 1: level, 2: level, 3: level }), "promote 1");
  pause(cluster, false);
  assert.equal(elect(cluster, { 1: level, 2: level, 3: level }), "promote 2");
});

test("during a pause, the leader says why a restarted primary that is tagged nofailover stays a standby", () => {
  const cluster = steadyCluster();
  pause(cluster);
  release(cluster);
  assert.equal(decide(cluster, { gossip: heard({ 1: {} }) }), "begin released for 1");
  retag(cluster, 1, { nofailover: true });
  assert.match(decide(cluster, { gossip: heard({ 1: {} }) }), /^a has restarted as a standby and is tagged nofailover/);
});

test("a leader that has never heard from the last primary listens for half a lease before it risks that node's commits", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const level = position({ token: cluster.first, lsn: "0/200" });
  const after = (ms: number) => elect(cluster, { 2: level, 3: level }, { raft: { electedAtMs: 100_000 - ms } });
  assert.match(after(cluster.state.leaseMs / 2), /waiting to hear from a, the last primary/);
  assert.equal(after(cluster.state.leaseMs / 2 + 1), "promote 2");
});
