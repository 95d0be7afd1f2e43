/** Where the limited waits of an election begin and end. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../../src/control/peers/heard.js";
import type { Recruit } from "../../../../../src/control/state/promotion.js";
import type { Tags } from "../../../../../src/control/state/tags.js";
import { gossip as gossipOf, quorumCluster, steadyCluster } from "../../fixtures.js";
import { type Change, down, elect, heard, now, release, retag } from "../../leader-fixtures.js";
import { at, bound, committed, crashed, five, leaseEnded, thenHeard, unfit } from "./builders.js";

const after = (ms: number) => ({ phaseSinceMs: now - ms, outageSinceMs: now - ms });
const inGracePeriod = { firstReportMs: now - 1 };
const restarted = { followedSinceStart: false };

// Reports

test("in asynchronous mode, a node whose agent runs but never reports is waited for only 10 s", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const waited = (ms: number) =>
    elect(cluster, { 2: at(cluster.first, "0/200") }, { ...after(ms), gossip: heard({ 3: {} }) });
  assert.match(waited(10_000), /1 of 2 needed/);
  assert.equal(waited(10_001), "promote 2");
});

test("in asynchronous mode, an operator who accepts a loss needs no majority of answers after one lease", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", allowDataLoss: true });
  const given = { 2: at(cluster.first, "0/200") };
  assert.match(elect(cluster, given, after(1000)), /1 of 2 needed/);
  assert.equal(elect(cluster, given, after(1001)), "promote 2");
});

test("a node that has reported is not named as awaited, even if its disk has lost WAL", () => {
  const cluster = steadyCluster(five);
  cluster.begin();
  const gossip = heard({ 2: { token: cluster.first, replayLsn: "0/300" } });
  assert.match(elect(cluster, { 2: at(cluster.first, "0/200") }, { gossip }), /waiting for a, c, d, e$/);
});

test("in quorum mode, a standby outside the set gets no grace period", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"], 1, [1, 2, 3]);
  cluster.begin();
  const level = at(cluster.first, "0/200");
  assert.equal(elect(cluster, { 1: down, 2: level, 3: level }, inGracePeriod), "promote 2");
});

test("after a clean shutdown, the grace period ends early only for the node that would win a tie", () => {
  const alone = (id: number, target: number | null, ofC: Partial<Gossip> = {}) => {
    const cluster = steadyCluster();
    retag(cluster, 3, { failoverPriority: 200 });
    release(cluster, "0/200");
    cluster.begin({ target });
    return elect(
      cluster,
      { 1: down, [id]: at(cluster.first, "0/200") },
      { ...inGracePeriod, gossip: heard({ 3: ofC }) },
    );
  };
  assert.equal(alone(3, null), "promote 3");
  assert.match(alone(2, null), /waiting a moment for c$/);
  assert.equal(alone(2, 2), "promote 2");
  assert.match(alone(3, null, unfit), /waiting a moment for b$/);
});

test("after a full restart, the last primary is not awaited if a standby has its shutdown checkpoint", () => {
  const cluster = steadyCluster();
  release(cluster, "0/200");
  cluster.begin();
  const level = at(cluster.first, "0/200", restarted);
  assert.equal(elect(cluster, { 2: level, 3: level }), "promote 2");
});

test("after a full restart, the last primary is not awaited once it has reported, even if it has lost WAL", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const level = at(cluster.first, "0/200", restarted);
  const gossip = heard({ 1: committed(cluster.first, "0/300") });
  assert.equal(elect(cluster, { 1: level, 2: level }, { gossip }), "promote 2");
});

test("once the quorum guarantee is waived, neither the last primary nor its shutdown checkpoint is awaited", () => {
  const cluster = quorumCluster();
  release(cluster, "0/300");
  cluster.begin({ reason: "released", waitLsn: "0/300", allowDataLoss: true });
  assert.equal(elect(cluster, { 2: at(cluster.first, "0/200", restarted) }), "promote 2");
});

// The shutdown checkpoint

test("a higher LSN on an earlier primary's history is not taken for the shutdown checkpoint", () => {
  const cluster = steadyCluster();
  const second = cluster.failover(2, cluster.first, 3, "0/200");
  release(cluster, "0/300");
  cluster.begin({ reason: "switchover", waitLsn: "0/300" });
  const given = { 1: at(cluster.first, "0/900"), 3: at(second, "0/280", { timeline: 3 }) };
  assert.match(elect(cluster, given), /no node has replayed 0\/300/);
});

test("if only a nofailover node has the shutdown checkpoint, a switchover waits, unless quorum mode's refusal was overridden", () => {
  const switchover = (cluster: ReturnType<typeof steadyCluster>, allowDataLoss: boolean) => {
    retag(cluster, 3, { nofailover: true });
    release(cluster, "0/300");
    cluster.begin({ reason: "switchover", waitLsn: "0/300", allowDataLoss });
    return elect(cluster, { 2: at(cluster.first, "0/200"), 3: at(cluster.first, "0/300") });
  };
  assert.match(switchover(steadyCluster(), false), /no node has replayed 0\/300/);
  assert.match(switchover(quorumCluster(), false), /c has the best position but is tagged nofailover/);
  assert.equal(switchover(quorumCluster(), true), "promote 2");
});

// The target

test("a requested node that has the most WAL is promoted at once", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", target: 3 });
  const level = at(cluster.first, "0/200");
  assert.equal(elect(cluster, { 2: level, 3: level }, { gossip: heard({ 3: {} }) }), "promote 3");
});

test("a requested node is not awaited if its server has stopped, or if it has been tagged nofailover since", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", target: 3 });
  const given = { 2: at(cluster.first, "0/300"), 3: at(cluster.first, "0/200") };
  const whileC = (ofC: Partial<Gossip>) => elect(cluster, given, { gossip: heard({ 3: ofC }) });
  assert.match(whileC({}), /waiting for c to fetch the WAL that it lacks$/);
  assert.equal(whileC({ role: "stopped" }), "promote 2");
  retag(cluster, 3, { nofailover: true });
  assert.equal(whileC({}), "promote 2");
});

test("an operator's candidate is awaited for as long as its replay advances, but the leader's own pick is not", () => {
  const afterAMinute = (reason: Recruit["reason"]) => {
    const cluster = steadyCluster();
    const { first: token } = cluster;
    cluster.begin({ reason, target: 3 });
    const before = heard({ 3: { token, replayLsn: "0/110" } });
    const gossip = thenHeard(before, 3, { token, replayLsn: "0/120", ...bound(cluster, token, "0/200") });
    return elect(cluster, { 2: at(token, "0/200"), 3: down }, { ...after(60_000), gossip });
  };
  assert.match(afterAMinute("operator"), /waiting for c to replay its WAL$/);
  assert.equal(afterAMinute("not-renewed"), "promote 2");
});

test("if the offered WAL comes late, a requested node gets 3 s from when its rival has received it", () => {
  const cluster = steadyCluster();
  const { first: token } = cluster;
  cluster.begin({ reason: "operator", target: 3 });
  const offering = { ...crashed(token, "0/200"), walOffer: { token, timeline: 2, endLsn: "0/300" } };
  const before = heard({ 1: offering, 2: { token, replayLsn: "0/200" }, 3: {} });
  const given = { 2: at(token, "0/300"), 3: at(token, "0/200") };
  const withGossip = (gossip: typeof before) => elect(cluster, given, { ...leaseEnded, ...after(20_000), gossip });
  const justFetched = thenHeard(before, 2, { token, replayLsn: "0/200", handedLsn: "0/300" });
  assert.match(withGossip(justFetched), /waiting for c to fetch the WAL that it lacks/);
  assert.equal(withGossip(before), "promote 2");
});

test("before the old primary is chosen again, a requested node gets a lease and 3 s to fetch its WAL", () => {
  const cluster = steadyCluster();
  cluster.begin({ reason: "operator", target: 2 });
  const given = { 1: at(cluster.first, "0/300"), 2: at(cluster.first, "0/200") };
  const waited = (ms: number) => elect(cluster, given, { ...after(ms), gossip: heard({ 2: {} }) });
  assert.match(waited(4000), /waiting for b to fetch the WAL that it lacks$/);
  assert.equal(waited(4001), "promote 1");
});

// The last primary's commits

test("an operator's failover waits for a crashed primary's commits up to its own limit, even if it is tagged nofailover", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  retag(cluster, 1, { nofailover: true });
  cluster.begin({ reason: "operator" });
  const gossip = heard({ 1: { ...crashed(first, "0/300"), crashWaitMs: 5000 } });
  const waited = (ms: number) =>
    elect(cluster, { 2: at(first, "0/200"), 3: at(first, "0/200") }, { ...leaseEnded, ...after(ms), gossip });
  assert.match(waited(5000), /b lacks commits of a up to 0\/300; waiting .* \(5 s\)/);
  assert.equal(waited(5001), "promote 2");
});

test("the WAL handover is awaited for a requested or preferred node, unless it cannot be promoted or a loss is accepted", () => {
  const whileCLacksWal = (recruit: Partial<Recruit>, tagsOfC: Partial<Tags> = {}) => {
    const cluster = steadyCluster();
    const { first: token } = cluster;
    retag(cluster, 3, tagsOfC);
    cluster.begin(recruit);
    const gossip = heard({ 1: { ...crashed(token, "0/200"), walOffer: { token, timeline: 2, endLsn: "0/300" } } });
    return elect(cluster, { 2: at(token, "0/300"), 3: at(token, "0/200") }, { ...leaseEnded, gossip });
  };
  const waits = /waiting a moment for c to fetch the last primary's WAL$/;
  assert.match(whileCLacksWal({ target: 3 }), waits);
  assert.match(whileCLacksWal({}, { failoverPriority: 200 }), waits);
  assert.equal(whileCLacksWal({}, { failoverPriority: 200, nofailover: true }), "promote 2");
  assert.equal(whileCLacksWal({ allowDataLoss: true }, { failoverPriority: 200 }), "promote 2");
});

/** b has every commit of the crashed primary, and has fetched 4 GB that it is replaying. The leader's clock shows 5 s. */
function whileReplaying(crashWaitMs: number, advance: Partial<NonNullable<Heard["advance"]>> = {}): string {
  const cluster = steadyCluster();
  const { first: token } = cluster;
  cluster.begin();
  const clock: Change = { now: 5000, phaseSinceMs: 4000, outageSinceMs: 4000 };
  const fetched = { token, handedLsn: "1/0", replayLsn: "0/200", atMs: 4900, ...advance };
  const gossip = new Map<number, Heard>([
    [1, { receivedAtMs: 5000, gossip: gossipOf(1, { ...crashed(token, "0/200"), crashWaitMs }) }],
    [2, { receivedAtMs: 5000, gossip: gossipOf(2), advance: fetched }],
  ]);
  return elect(cluster, { 2: at(token, "0/200"), 3: at(token, "0/200") }, { ...clock, ...leaseEnded, gossip });
}

test("the replay of fetched WAL is not awaited if crash_recovery_timeout is 0", () => {
  assert.match(whileReplaying(30_000), /waiting for b to replay the last primary's WAL$/);
  assert.equal(whileReplaying(0), "promote 2");
});

test("the replay of fetched WAL is not awaited if it has never advanced, or if that WAL is an earlier primary's", () => {
  assert.equal(whileReplaying(30_000, { atMs: null }), "promote 2");
  assert.equal(whileReplaying(30_000, { token: { term: 1, index: 1 } }), "promote 2");
});
