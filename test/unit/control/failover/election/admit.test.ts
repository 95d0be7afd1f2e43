import assert from "node:assert/strict";
import { test } from "node:test";
import { admit } from "../../../../../src/control/failover/election/admit.js";
import { candidatesAmong, comparePoints, type Point } from "../../../../../src/control/failover/election/evidence.js";
import { hasEveryCommit } from "../../../../../src/control/failover/election/suffice.js";
import { dataVoters } from "../../../../../src/control/failover/presence.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { HeardGossip } from "../../../../../src/control/peers/heard.js";
import type { Position, Report } from "../../../../../src/control/state/promotion.js";
import type { Token } from "../../../../../src/control/values/token.js";
import {
  beginSet,
  type Cluster,
  leaderInput,
  position,
  quorumCluster,
  settleSet,
  steadyCluster,
} from "../../fixtures.js";
import { type Change, elect, grantTo, heard, now, release, reports } from "../../leader-fixtures.js";

const at = (token: Token | null, lsn: string) => position({ token, lsn }) as Position;
const restartedAt = (token: Token, lsn: string) => position({ token, lsn, isUnverified: true });

function reported({ state }: Cluster, given: Record<number, Report>, change: Change = {}) {
  const input = leaderInput(state, { reports: reports(given), ...change });
  const admitted = admit(input);
  return { admitted, found: candidatesAmong(admitted, state.members) };
}

test("the data voters exclude learners and witnesses, and include the outgoing voters of a joint configuration", () => {
  const { state } = steadyCluster(["a", "b", "c", "w"]);
  const raft = { voters: [1, 4], votersOutgoing: [1, 2, 4], learners: [3] };
  const names = dataVoters(leaderInput(state, { raft })).map(({ name }) => name);
  assert.deepEqual(names, ["a", "b"]);
});

test("a position without a marker sorts before any with one, and by LSN among its kind", () => {
  const token = { term: 1, index: 5 };
  const ascending = [at(null, "0/100"), at(null, "9/0"), at(token, "0/100"), at(token, "0/200")];
  for (const [i, a] of ascending.entries()) {
    for (const [j, b] of ascending.entries()) assert.equal(Math.sign(comparePoints(a, b)), Math.sign(i - j));
  }
});

test("an earlier primary's shutdown checkpoint proves nothing about its successor's commits", () => {
  const cluster = quorumCluster();
  release(cluster, "0/300");
  const isComplete = () => {
    const { admitted, found } = reported(cluster, { 3: at(cluster.first, "0/300") });
    return hasEveryCommit(admitted, found[0]);
  };
  assert.equal(isComplete(), true);
  cluster.failover(2, cluster.first, 3, "0/300");
  cluster.begin();
  assert.equal(isComplete(), false);
});

test("a standby without a replay position does not put the last primary's disk in doubt", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const gossip = heard({ 2: { token: cluster.first, replayLsn: null, receiveLsn: null } }, 60_000);
  const { admitted, found } = reported(cluster, { 1: at(cluster.first, "0/200") }, { gossip, phaseSinceMs: 0 });
  assert.equal(hasEveryCommit(admitted, found[0]), true);
});

/** The position that counts for b, if it is at 0/260 under `token` and neither a nor c has that marker. */
function provenOfB(cluster: Cluster & { first: Token }, token: Token, change: Change = {}): Point {
  const [own, other] = [at(token, "0/260"), at(cluster.first, "0/200")];
  const [, ofB] = reported(cluster, { 1: other, 2: own, 3: other }, change).found;
  return { token: ofB?.token ?? null, lsn: ofB?.lsn ?? "" };
}

test("a marker that no other node has is discounted, unless one of them may have lost it with its disk", () => {
  const cluster = quorumCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  cluster.begin();
  assert.deepEqual(provenOfB(cluster, token), { token: cluster.first, lsn: "0/200" });
  const gossip = heard({ 3: { token: cluster.first, replayLsn: "0/240", timeline: 2 } });
  assert.deepEqual(provenOfB(cluster, token, { gossip }), { token, lsn: "0/260" });
});

test("a marker counts in full if its switch point is not in the log", () => {
  const cluster = quorumCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.begin();
  assert.deepEqual(provenOfB(cluster, token), { token, lsn: "0/260" });
});

test("a marker counts in full if it was written before the guarantee came into force", () => {
  const cluster = steadyCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  beginSet(cluster, [1, 2, 3], 1);
  settleSet(cluster, "0/250");
  cluster.begin();
  assert.deepEqual(provenOfB(cluster, token), { token, lsn: "0/260" });
});

test("F9: a position that an older standby only gossips does not count", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const gossip = heard({ 2: { token: cluster.first, endOf: cluster.first } });
  const lsnOfB = () => reported(cluster, {}, { gossip }).found[0]?.lsn;
  assert.equal(lsnOfB(), undefined);
  release(cluster);
  assert.equal(lsnOfB(), undefined);
});

/** Quorum mode. The primary a has recovered to 0/200, c has as much, and b has not answered for `waitedMs`. */
function afterRecovery(waitedMs: number, gossipOf: (token: Token) => HeardGossip = () => new Map()): string {
  const cluster = quorumCluster();
  cluster.begin();
  const given = { 1: restartedAt(cluster.first, "0/200"), 3: at(cluster.first, "0/200") };
  return elect(cluster, given, { phaseSinceMs: now - waitedMs, gossip: gossipOf(cluster.first) });
}

// Checks invariant quorum-keeps-commits.
test("a recovered primary counts only when the standby that could contradict it has been missed for 10 s", () => {
  assert.match(
    afterRecovery(10_000),
    /need 1 more of a \(it was restarted, and counts once the other nodes have answered.*\), b$/,
  );
  assert.equal(afterRecovery(10_001), "promote 1");
  assert.match(
    afterRecovery(0, (token) => heard({ 2: { token } }, 10_000)),
    /need 1 more of a/,
  );
  assert.equal(
    afterRecovery(0, (token) => heard({ 2: { token } }, 10_001)),
    "promote 1",
  );
});

test("a recovered primary never counts if a standby has received more, or if it has gossiped a later flushed commit", () => {
  const hasLostWal = /need 1 more of a \(its disk has lost WAL/;
  assert.match(
    afterRecovery(60_000, (token) => heard({ 2: { token, receiveLsn: "0/208" } })),
    hasLostWal,
  );
  const committed = (more: Partial<Gossip>) => (token: Token) =>
    heard({ 1: { role: "primary", token, commitLsn: "0/208", ...more } });
  assert.match(afterRecovery(60_000, committed({ isCommitFlushed: true })), hasLostWal);
  assert.equal(afterRecovery(60_000, committed({})), "promote 1");
});

test("a restarted standby counts only when the primary has answered or is given up, and never against a higher position", () => {
  const cluster = quorumCluster();
  cluster.begin({ reason: "operator" });
  const { first: token } = cluster;
  const standbys = (more = {}) => ({ 2: position({ token, ...more }), 3: position({ token }) });
  const restarted = standbys({ isUnverified: true });
  assert.equal(elect(cluster, standbys()), "promote 2");
  assert.match(elect(cluster, restarted), /need 1 more of a, b \(it was restarted, and counts once/);
  assert.equal(elect(cluster, restarted, { phaseSinceMs: 0 }), "promote 2");
  assert.equal(elect(cluster, { 1: at(token, "0/300"), ...standbys() }), "promote 2");
  assert.equal(elect(cluster, { 1: at(token, "0/300"), ...restarted }), "promote 1");
});

test("a recovered primary waits for a member that is heard, however long the election has lasted", () => {
  const heardAgo = (ms: number) => (token: Token) => heard({ 2: { token, state: "unreachable" } }, ms);
  assert.match(afterRecovery(3_600_000, heardAgo(10_000)), /need 1 more of a \(it was restarted/);
  assert.equal(afterRecovery(3_600_000, heardAgo(10_001)), "promote 1");
});

test("a member that is heard is not awaited if it has no WAL to report", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const { first: token } = cluster;
  const beside = (report: Report) =>
    elect(
      cluster,
      { 1: restartedAt(token, "0/200"), 2: report, 3: at(token, "0/200") },
      { gossip: heard({ 2: { token } }) },
    );
  assert.match(beside({ kind: "unable", why: "the server is down" }), /need 1 more of a/);
  assert.equal(beside({ kind: "unable", why: "it has no checkpoint", isFinal: true }), "promote 1");
  assert.equal(beside({ kind: "rejoining" }), "promote 1");
});

// Checks invariant data-follows-wal.
test("a node whose data files may be ahead of its WAL is promoted only if an operator accepts that", () => {
  const electWith = (dataCheck: "pending" | "ahead", begin = {}, others = {}) => {
    const cluster = quorumCluster();
    cluster.begin(begin);
    const { first: token } = cluster;
    const standbys = {
      2: position({ token, lsn: "0/200", ...others }),
      3: position({ token, lsn: "0/200", ...others }),
    };
    return elect(cluster, { 1: position({ token, lsn: "0/300", dataCheck }), ...standbys }, { phaseSinceMs: 0 });
  };
  const accepted = { reason: "operator", allowDataLoss: true };
  assert.equal(electWith("pending"), "promote 2");
  assert.equal(electWith("ahead"), "promote 2");
  assert.match(
    electWith("pending", {}, { isUnverified: true }),
    /a has the best position but is checking its data files/,
  );
  assert.match(electWith("ahead", {}, { isUnverified: true }), /but has data files that are ahead of its WAL/);
  assert.equal(electWith("pending", accepted), "promote 1");
  assert.equal(electWith("ahead", accepted), "promote 2");
  assert.equal(electWith("ahead", { ...accepted, target: 1 }), "promote 1");
});

test("a restarted primary does not count against a standby's minimum recovery point", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const { first: token } = cluster;
  const short = position({ token, lsn: "0/200", damagedUpTo: "0/300", dataCheck: "short", isUnverified: true });
  const beside = (lsn: string) => elect(cluster, { 1: restartedAt(token, lsn), 2: short, 3: short });
  assert.match(beside("0/200"), /a \(it was restarted, and another node has WAL up to 0\/300\)/);
  assert.equal(beside("0/300"), "promote 1");
});

test("WAL that a former primary has replayed and then lost does not hold up the restarted standbys, which never had it", () => {
  const cluster = quorumCluster();
  cluster.begin();
  const { first: token } = cluster;
  const short = position({ token, lsn: "0/100", damagedUpTo: "0/300", dataCheck: "short", isUnverified: true });
  const restarted = position({ token, lsn: "0/200", isUnverified: true });
  assert.equal(elect(cluster, { 1: short, 2: restarted, 3: restarted }), "promote 2");
});

test("nor does it hold up a restarted standby that was chosen, and that no node has followed yet", () => {
  const cluster = quorumCluster();
  const { first: token } = cluster;
  cluster.begin();
  cluster.promote(2, token);
  cluster.apply({ type: "grant", token: cluster.state.current as Token });
  cluster.begin();
  const short = position({ token, lsn: "0/100", damagedUpTo: "0/300", dataCheck: "short", isUnverified: true });
  assert.equal(elect(cluster, { 1: short, 2: restartedAt(token, "0/200"), 3: short }), "promote 2");
});

// Checks invariant crash-keeps-commits.
test("in asynchronous mode, a primary that checks its data files gets its recovery timeout before its commits are given up", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const { first: token } = cluster;
  const given = {
    1: position({ token, lsn: "0/300", dataCheck: "pending" }),
    2: at(token, "0/200"),
    3: at(token, "0/200"),
  };
  const after = (ms: number) =>
    elect(cluster, given, { outageSinceMs: now - ms, gossip: heard({ 1: { token, crashWaitMs: 30_000 } }) });
  assert.match(after(30_000), /waiting for a to check its data files or hand over its WAL/);
  assert.doesNotMatch(after(30_001), /waiting for a to check/);
});

test("a returning primary keeps its role while its set relies on no standby, as during an adoption", () => {
  const electWith = (own: Partial<Position>, begin = {}) => {
    const cluster = quorumCluster(["a", "b"], 0, [1]);
    beginSet(cluster, [1, 2], 1);
    cluster.begin(begin);
    const { first: token } = cluster;
    return elect(cluster, { 1: position({ token, lsn: "0/300", ...own }), 2: at(token, "0/300") }, { phaseSinceMs: 0 });
  };
  assert.equal(electWith({ pledgeMs: 900 }), "promote 1");
  assert.match(electWith({ dataCheck: "pending" }), /waiting for a, the last primary, to check its data files/);
  assert.equal(electWith({ dataCheck: "pending" }, { reason: "operator", target: 2 }), "promote 2");
});

test("a chosen node that has not restarted counts at once, although a stopped member has not answered", () => {
  const cluster = quorumCluster();
  const { first: token } = cluster;
  grantTo(cluster, 3, token);
  cluster.begin();
  const electWith = (own: Partial<Position>) => {
    const given = { 2: at(token, "0/300"), 3: position({ token, lsn: "0/300", ...own }) };
    return elect(cluster, given, { phaseSinceMs: 0, gossip: heard({ 1: { state: "stopped" } }) });
  };
  assert.match(electWith({}), /^promote /);
  assert.match(electWith({ isUnverified: true }), /c \(it was restarted, and counts once/);
});
