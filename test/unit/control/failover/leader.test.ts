import assert from "node:assert/strict";
import { test } from "node:test";
import type { LeaderAction, LeaderInput } from "../../../../src/control/failover/decisions.js";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { Report } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import {
  type Cluster,
  gossip,
  leaderInput,
  newCluster,
  newMember,
  position,
  quorumCluster,
  silent,
  steadyCluster,
  tags,
} from "../fixtures.js";
import { sighted } from "../leader-fixtures.js";

function proposed(action: LeaderAction): CommandBody {
  assert.equal(action.type, "propose", action.type === "wait" ? action.text : undefined);
  return (action as Extract<LeaderAction, { type: "propose" }>).command;
}

function waits(action: LeaderAction, pattern: RegExp): void {
  assert.equal(action.type, "wait", JSON.stringify(action));
  assert.match((action as Extract<LeaderAction, { type: "wait" }>).text, pattern);
}

function promotes(action: LeaderAction): number {
  const command = proposed(action);
  assert.equal(command.type, "promote");
  return (command as Extract<CommandBody, { type: "promote" }>).node;
}

function begins(action: LeaderAction): string {
  const command = proposed(action);
  assert.equal(command.type, "begin");
  return (command as Extract<CommandBody, { type: "begin" }>).reason;
}

function reports(given: Record<number, Report>): ReadonlyMap<number, Report> {
  return new Map(Object.entries(given).map(([id, report]) => [Number(id), report]));
}

const release = (cluster: Cluster, token: Token, shutdownLsn: string | null = null) =>
  cluster.apply({ type: "release", token, shutdownLsn, text: "" });

test("a leader whose own entry is not committed and applied decides nothing", () => {
  const { state } = newCluster();
  waits(decideLeader(leaderInput(state, { raft: { termCommitted: false } })), /apply its log/);
});

test("bootstrap: the first data node starts an election as the only candidate and is promoted", () => {
  const cluster = newCluster(["a"]);
  const command = proposed(decideLeader(leaderInput(cluster.state)));
  assert.deepEqual([command.type, "from" in command && command.from], ["begin", null]);
  cluster.apply(command);
  waits(decideLeader(leaderInput(cluster.state)), /waiting for a/);
  const input = leaderInput(cluster.state, { reports: reports({ 1: position({ followedSinceStart: false }) }) });
  assert.equal(promotes(decideLeader(input)), 1);
});

test("an idle leader in the steady phase waits without a message", () => {
  assert.deepEqual(decideLeader(leaderInput(steadyCluster().state)), { type: "wait", text: "" });
});

test("F31: silence of the holder begins a failover after the lease and the delay, and not while paused", () => {
  const cluster = steadyCluster();
  assert.equal(begins(decideLeader(leaderInput(cluster.state, silent))), "lease-expired");
  waits(decideLeader(leaderInput(cluster.state, { silence: null, failoverDelayMs: 0 })), /^$/);
  waits(decideLeader(leaderInput(cluster.state, { ...silent, failoverDelayMs: 4001 })), /unless it does within 1 ms/);
  cluster.apply({ type: "pause", paused: true });
  waits(decideLeader(leaderInput(cluster.state, silent)), /failover is paused/);
});

test("without a delay, a new leader still gives the primary the time for one renewal", () => {
  const { state } = steadyCluster();
  const decide = (contactForMs: number) =>
    decideLeader(leaderInput(state, { silence: { observedMs: 0, contactForMs }, failoverDelayMs: 0, roundTripMs: 50 }));
  waits(decide(249), /has not renewed its lease/);
  assert.equal(begins(decide(250)), "lease-expired");
});

test("silence of the only data node starts no failover", () => {
  waits(decideLeader(leaderInput(steadyCluster(["a"]).state, silent)), /no other data node/);
  waits(decideLeader(leaderInput(steadyCluster(["a", "w"]).state, { ...silent, selfId: 2 })), /no other data node/);
});

test("F25: a release begins a failover at once", () => {
  const cluster = steadyCluster();
  release(cluster, cluster.first);
  assert.equal(begins(decideLeader(leaderInput(cluster.state))), "released");
});

test("the release in a switchover begins the election of its target, even while failover is paused", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "pause", paused: true });
  cluster.apply({ type: "handover", from: cluster.first, target: 3 });
  release(cluster, cluster.first, "0/300");
  const command = proposed(decideLeader(leaderInput(cluster.state))) as Extract<CommandBody, { type: "begin" }>;
  assert.deepEqual([command.reason, command.target, command.waitLsn], ["switchover", 3, "0/300"]);
});

test("a target that was tagged nofailover after it was asked for does not block the switchover", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 3 });
  cluster.apply({
    type: "updateMember",
    member: { id: 3, ...newMember("c", { tags: { ...tags, nofailover: true } }) },
  });
  release(cluster, cluster.first, "0/300");
  const command = proposed(decideLeader(leaderInput(cluster.state))) as Extract<CommandBody, { type: "begin" }>;
  assert.equal(command.target, null);
  cluster.apply(command);
});

test("during a switchover the holder is suspected only if it is silent", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  const heard = new Map([[1, { receivedAtMs: 99_900, gossip: gossip(1) }]]);
  const input = leaderInput(cluster.state, { ...silent, selfId: 2, gossip: heard, switchoverSinceMs: 98_000 });
  waits(decideLeader(input), /shut down for the switchover/);
  assert.equal(begins(decideLeader({ ...input, gossip: new Map() })), "lease-expired");
  assert.equal(begins(decideLeader({ ...input, switchoverSinceMs: 89_000 })), "lease-expired");
});

for (const without of ["rejoining", "stopped"] as const) {
  test(`a node whose server is ${without} cannot take over, although it votes`, () => {
    const voting = new Map([2, 3].map((id) => [id, { receivedAtMs: 99_900, gossip: gossip(id, { state: without }) }]));
    const { state } = steadyCluster();
    waits(decideLeader(leaderInput(state, { ...silent, gossip: voting })), /no other data node/);
    voting.delete(3);
    assert.equal(begins(decideLeader(leaderInput(state, { ...silent, gossip: voting }))), "lease-expired");
    // Two positions are needed there.
    const promised = leaderInput(quorumCluster().state, { ...silent, gossip: voting });
    waits(decideLeader(promised), /needs 2 of the synchronous standbys, and can reach 1/);
  });
}

test("a switchover that makes no progress while the holder renews is canceled", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  const command = proposed(decideLeader(leaderInput(cluster.state, { switchoverSinceMs: 89_000 })));
  assert.ok(command.type === "cancelHandover");
  assert.match(command.text, /a was not ready to stop within 10 s\. It must complete a checkpoint first/);
  waits(decideLeader(leaderInput(cluster.state, { switchoverSinceMs: 95_000 })), /^$/);
});

test("promoted: grants only when no earlier lease can be running", () => {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  waits(decideLeader(leaderInput(cluster.state)), /old lease may be running/);
  const may = { mayGrant: { ok: true, why: "" } };
  assert.equal(proposed(decideLeader(leaderInput(cluster.state, may))).type, "grant");
});

/** b is promoted; a leads, c is alive. Nothing was heard of b since `phaseSinceMs`, or as given. */
function promotedSilent(phaseSinceMs: number, change: Parameters<typeof leaderInput>[1] = {}) {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  const progress = [1, 2, 3].map((id) => ({ id, match: 50, recentActive: id !== 2 }));
  const input = () => leaderInput(cluster.state, { phaseSinceMs, raft: { progress }, ...change });
  return { cluster, decide: () => decideLeader(input()) };
}

test("F31: promoted or granted: a node that is silent for a lease is replaced, unless failover is paused", () => {
  for (const isGranted of [false, true]) {
    const silent = promotedSilent(100_000 - 1022, { lastAcceptedMs: null });
    if (isGranted) silent.cluster.grant();
    assert.equal(begins(silent.decide()), "not-renewed");
    silent.cluster.apply({ type: "pause", paused: true });
    waits(silent.decide(), /as soon as it is safe|to accept writes/);
    const early = promotedSilent(100_000 - 1021, { lastAcceptedMs: null });
    if (isGranted) early.cluster.grant();
    waits(early.decide(), /as soon as it is safe|to accept writes/);
  }
});

test("F31: promoted or granted: a renewal, gossip or a Raft response each show that the chosen node is alive", () => {
  const waitsFor = (change: Parameters<typeof leaderInput>[1]) => {
    const silent = promotedSilent(90_000, { lastAcceptedMs: null, ...change });
    silent.cluster.grant();
    waits(silent.decide(), /to accept writes/);
  };
  waitsFor({ lastAcceptedMs: 99_101 });
  waitsFor({ gossip: new Map([[2, { receivedAtMs: 99_101, gossip: gossip(2) }]]) });
  waitsFor({ raft: {} });
  // Before its grant it renews nothing: what was accepted last is the old primary's.
  assert.equal(begins(promotedSilent(98_900, { lastAcceptedMs: 99_990 }).decide()), "not-renewed");
});

test("promoted or granted: the leader waits for a silent node if there is no other candidate", () => {
  const alone = [1, 2, 3].map((id) => ({ id, match: 50, recentActive: false }));
  const silent = promotedSilent(95_000, { lastAcceptedMs: null, selfId: 4, raft: { progress: alone } });
  silent.cluster.grant();
  waits(silent.decide(), /to accept writes/);
});

test("promoted or granted: a longer lease that may still be in use extends the silence timeout", () => {
  const silent = promotedSilent(100_000 - 1022, { lastAcceptedMs: null });
  silent.cluster.apply({ type: "settings", leaseMs: 2000 });
  waits(silent.decide(), /as soon as it is safe/);
});

test("F31: granted: a timed-out promotion is retried with twice the timeout, unless failover is paused", () => {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  const at = (phaseSinceMs: number, openAttempts: number) =>
    decideLeader(leaderInput(cluster.state, { phaseSinceMs, openAttempts }));
  assert.equal(begins(at(89_999, 0)), "open-timeout");
  waits(at(90_000, 0), /to accept writes/);
  waits(at(89_999, 1), /to accept writes/);
  assert.equal(begins(at(79_999, 1)), "open-timeout");
  cluster.apply({ type: "pause", paused: true });
  waits(at(79_999, 1), /to accept writes/);
});

test("granted: a node that has written its marker is not replaced while its only standbys are being copied from it", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  const copied = [1, 3].map(
    (id) => [id, { receivedAtMs: 99_900, gossip: gossip(id, { state: "rejoining" }) }] as const,
  );
  const at = (others: typeof copied) =>
    decideLeader(leaderInput(cluster.state, { phaseSinceMs: 50_000, gossip: new Map(others) }));
  waits(at(copied), /to accept writes/);
  assert.equal(begins(at(copied.slice(1))), "open-timeout");
});

test("granted: the promotion timeout restarts when the awaited copy finishes", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  const progress = [{ id: 1, match: 1, recentActive: true }];
  const at = (copiedUntilMs: number, marker: Token | null) => {
    const all = new Map<number, Heard>();
    all.set(1, hear(gossip(1, { state: "rejoining" }), 1, all, copiedUntilMs));
    all.set(1, hear(gossip(1, { state: "in recovery", token: marker }), 1, all, 99_900));
    const input = { selfId: 2, phaseSinceMs: 50_000, gossip: all, raft: { progress } };
    return decideLeader(leaderInput(cluster.state, input));
  };
  waits(at(90_000, null), /to accept writes/);
  waits(at(90_000, token), /to accept writes/);
  assert.equal(begins(at(89_999, token)), "open-timeout");
  assert.equal(begins(at(99_000, cluster.first)), "open-timeout");
});

test("granted: a release before the opening starts a new election, at most once per lease", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  release(cluster, token);
  waits(decideLeader(leaderInput(cluster.state, { phaseSinceMs: 99_001 })), /gave up its promotion/);
  assert.equal(begins(decideLeader(leaderInput(cluster.state, { phaseSinceMs: 99_000 }))), "released");
});

test("steady: leadership goes to the holder when it is a caught-up active voter", () => {
  const { state } = steadyCluster();
  const opened = { selfId: 2, phaseSinceMs: leaderInput(state).now - state.leaseMs / 4 };
  assert.deepEqual(decideLeader(leaderInput(state, opened)).type, "transfer");
  // Clients are on their way to a primary that has just been opened.
  waits(decideLeader(leaderInput(state, { ...opened, phaseSinceMs: opened.phaseSinceMs + 1 })), /^$/);
  const lagging = [{ id: 1, match: 1, recentActive: true }];
  waits(decideLeader(leaderInput(state, { ...opened, raft: { progress: lagging } })), /^$/);
});

// Elections

function recruiting(change: Parameters<Cluster["begin"]>[0] = {}, names?: readonly string[]) {
  const cluster = steadyCluster(names);
  cluster.begin(change);
  const elect = (given: Record<number, Report>, input: Parameters<typeof leaderInput>[1] = {}) =>
    decideLeader(leaderInput(cluster.state, { reports: reports(given), firstReportMs: 99_000, ...input }));
  return { cluster, first: cluster.first, elect };
}

test("a last primary that is behind its standbys counts as restored and is not sufficient alone", () => {
  const { first: token, elect } = recruiting();
  const restored = position({ token, lsn: "0/100", wasHolder: true });
  const heard = new Map([[2, { receivedAtMs: 0, gossip: gossip(2, { token, replayLsn: "0/300" }) }]]);
  waits(elect({ 1: restored }, { gossip: heard }), /1 of 2 needed data nodes have answered/);
  assert.equal(promotes(elect({ 1: restored, 2: position({ token, lsn: "0/300" }) })), 2);
  assert.equal(promotes(elect({ 1: position({ token, lsn: "0/300", wasHolder: true }) }, { gossip: heard })), 1);
});

test("F10, F14: the highest (token, LSN) wins: a marker outranks any LSN without it", () => {
  const { first, elect } = recruiting();
  assert.equal(promotes(elect({ 2: position({ token: first }), 3: position({ lsn: "9/0" }) })), 2);
  const both = { 2: position({ token: first }), 3: position({ token: first, lsn: "0/201" }) };
  assert.equal(promotes(elect(both)), 3);
});

test("priority breaks exact ties only", () => {
  const { cluster, first, elect } = recruiting();
  const tagged = { ...tags, failoverPriority: 200 };
  cluster.apply({ type: "updateMember", member: { id: 3, ...newMember("c", { tags: tagged }) } });
  const at = (lsn: string) => position({ token: first, lsn });
  assert.equal(promotes(elect({ 2: at("0/200"), 3: at("0/200") })), 3);
  assert.equal(promotes(elect({ 2: at("0/201"), 3: at("0/200") })), 2);
});

test("a node tagged nofailover reports but is not chosen", () => {
  const { cluster, first, elect } = recruiting();
  const tagged = { ...tags, nofailover: true };
  cluster.apply({ type: "updateMember", member: { id: 3, ...newMember("c", { tags: tagged }) } });
  assert.equal(promotes(elect({ 2: position({ token: first }), 3: position({ token: first, lsn: "1/0" }) })), 2);
  waits(elect({ 1: { kind: "rejoining" }, 3: position({ token: first }) }), /nofailover/);
});

test("without a majority of data voters, the leader waits and names the missing nodes", () => {
  const { first, elect } = recruiting();
  waits(elect({ 2: position({ token: first }) }), /1 of 2 needed.*waiting for a, c/);
  waits(elect({ 2: position({ token: first }), 3: { kind: "unable", why: "disk full" } }), /c \(disk full\)/);
});

test("a rejoining node counts as an answer but never as a position", () => {
  const { first, elect } = recruiting();
  waits(elect({ 2: { kind: "rejoining" }, 3: { kind: "rejoining" } }), /no data node has reported/);
  assert.equal(promotes(elect({ 2: position({ token: first }), 3: { kind: "rejoining" } })), 2);
});

test("the leader waits a limited time for a node that cannot report", () => {
  const { first, elect } = recruiting();
  const given = { 2: position({ token: first }), 3: { kind: "unable", why: "down" } } as const;
  waits(elect(given, { phaseSinceMs: 90_000 }), /1 of 2/);
  assert.equal(promotes(elect(given, { phaseSinceMs: 89_999 })), 2);
});

test("with a witness one of two data nodes is enough", () => {
  const { first, elect } = recruiting({}, ["a", "b", "w"]);
  assert.equal(promotes(elect({ 2: position({ token: first }) })), 2);
});

test("the position of an intact last primary is enough to decide an election", () => {
  const { first, elect } = recruiting();
  const progress = [{ id: 1, match: 50, recentActive: true }];
  const report = position({ token: first, wasHolder: true, followedSinceStart: false });
  assert.equal(promotes(elect({ 1: report }, { raft: { progress } })), 1);
});

test("live nodes that have not reported get a short grace period, which ends early when all have answered", () => {
  const { first, elect } = recruiting();
  const two = { 2: position({ token: first }), 3: position({ token: first }) };
  waits(elect(two, { firstReportMs: 99_901 }), /a moment for a/);
  assert.equal(promotes(elect(two, { firstReportMs: 99_900 })), 2);
  assert.equal(promotes(elect({ ...two, 1: { kind: "unable", why: "down" } }, { firstReportMs: 99_999 })), 2);
  const progress = [2, 3].map((id) => ({ id, match: 50, recentActive: true }));
  assert.equal(promotes(elect(two, { firstReportMs: 99_999, selfId: 2, raft: { progress } })), 2);
});

test("after all nodes restart, the election waits for the old primary without a time limit", () => {
  const { first, elect } = recruiting();
  const restarted = position({ token: first, followedSinceStart: false });
  const two = { 2: restarted, 3: restarted };
  const limited = { maximumLagTimeMs: 10_000, phaseSinceMs: 0 };
  waits(elect(two, limited), /waiting for a, the last primary/);
  waits(elect({ ...two, 1: { kind: "rejoining" } }, limited), /may be far behind/);
  assert.equal(promotes(elect({ ...two, 1: position({ token: first, lsn: "0/300" }) }, limited)), 1);
  assert.equal(promotes(elect(two)), 2, "without a lag limit");
});

/** Node c has heard the last primary, so that the lag is known. */
const known = (token: Token) => new Map([[3, { receivedAtMs: 1, gossip: gossip(3, sighted(token)) }]]);

test("F30: the lag limit blocks a node that is too far behind the last known primary position", () => {
  const { first, elect } = recruiting();
  const behind = position({ token: first, lastPrimaryLsn: "0/1200" });
  const two = { 2: behind, 3: behind };
  waits(elect(two, { maximumLagOnFailover: 4095 }), /b, is 4096 bytes behind.*maximum_lag_on_failover/);
  assert.equal(promotes(elect(two, { maximumLagOnFailover: 4096, gossip: known(first) })), 2);
  const heard = new Map([[1, { receivedAtMs: 1, gossip: gossip(1, { writeLsn: "0/F200" }) }]]);
  waits(elect(two, { maximumLagOnFailover: 4096, gossip: heard }), /61440 bytes/);
  const lossy = recruiting({ reason: "operator", allowDataLoss: true });
  assert.equal(promotes(lossy.elect(two, { maximumLagOnFailover: 0 })), 2);
});

test("the old primary's last reported position counts after its server exits", () => {
  const { first, elect } = recruiting();
  const behind = { 2: position({ token: first }), 3: position({ token: first }) };
  const after = (before: Heard) => new Map<number, Heard>([...known(first), [1, before]]);
  const told = hear(gossip(1, { role: "primary", token: first, writeLsn: "0/F200" }), 1, new Map(), 1);
  const gone = hear(gossip(1, { role: "stopped", endOf: first }), 1, after(told), 2);
  const decide = (heard: Heard) => elect(behind, { maximumLagOnFailover: 4096, gossip: after(heard) });
  waits(decide(hear(gossip(1, { role: "stopped" }), 1, after(gone), 3)), /61440 bytes/);
  const older = { token: { ...first, index: 0 }, lsn: "0/F200" };
  assert.equal(promotes(decide({ ...gone, written: older })), 2, "another tenure's end says nothing of this one");
});

test("F33: without a lag limit, an unknown primary position does not block, and history says so", () => {
  const { first, elect } = recruiting();
  const command = proposed(elect({ 2: position({ token: first }), 3: position() }));
  assert.match((command as Extract<CommandBody, { type: "promote" }>).text, /is not known/);
});

test("an operator's target that is behind is promoted only with allowDataLoss", () => {
  const at = (token: Token, lsn: string) => position({ token, lsn });
  const asked = recruiting({ reason: "operator", target: 3 });
  assert.equal(promotes(asked.elect({ 2: at(asked.first, "0/200"), 3: at(asked.first, "0/200") })), 3);
  const behind = asked.elect({ 2: at(asked.first, "0/300"), 3: at(asked.first, "0/200") });
  assert.equal(promotes(behind), 2);
  assert.match((proposed(behind) as Extract<CommandBody, { type: "promote" }>).text, /The requested node c/);
  const lossy = recruiting({ reason: "operator", target: 3, allowDataLoss: true });
  assert.equal(promotes(lossy.elect({ 2: at(lossy.first, "0/300"), 3: at(lossy.first, "0/200") })), 3);
});

test("a switchover takes its target, or another node that replayed the shutdown checkpoint when the target has not", () => {
  const { first, elect } = recruiting({ reason: "switchover", target: 3, waitLsn: "0/300" });
  const at = (lsn: string) => position({ token: first, lsn });
  assert.equal(promotes(elect({ 2: at("0/300"), 3: at("0/300") })), 3);
  assert.equal(promotes(elect({ 2: at("0/300"), 3: at("0/2FF") })), 2);
  const two = { 1: { kind: "unable", why: "stopped" }, 2: at("0/300") } as const;
  waits(elect(two), /1 of 2 needed.*waiting for a \(stopped\), c/);
});

test("a switchover waits for a target that is alive but has not reported", () => {
  const { first, elect } = recruiting({ reason: "switchover", target: 4, waitLsn: "0/300" }, ["a", "b", "c", "d"]);
  const at = (lsn: string) => position({ token: first, lsn });
  const three = { 1: { kind: "rejoining" }, 2: at("0/300"), 3: at("0/300") } as const;
  waits(elect(three), /d, the target of the switchover/);
  assert.equal(promotes(elect(three, { phaseSinceMs: 89_000 })), 2);
  // Each election timeout the leader begins anew to note who answers.
  const raft = { progress: [1, 2, 3, 4].map((id) => ({ id, match: 50, recentActive: id !== 4 })) };
  const heard = (agoMs: number) => new Map([[4, { receivedAtMs: 100_000 - agoMs, gossip: gossip(4) }]]);
  waits(elect(three, { raft, gossip: heard(10) }), /d, the target of the switchover/);
  assert.equal(promotes(elect(three, { raft, gossip: heard(60_000) })), 2);
});

test("if no standby replayed the shutdown checkpoint, a switchover waits for the old primary first", () => {
  const { first, elect } = recruiting({ reason: "switchover", waitLsn: "0/300" });
  const short = position({ token: first, lsn: "0/250" });
  waits(elect({ 2: short, 3: short }), /no node has replayed 0\/300/);
  assert.equal(promotes(elect({ 1: position({ token: first, lsn: "0/300" }), 2: short, 3: short })), 1);
  assert.equal(promotes(elect({ 2: short, 3: short }, { phaseSinceMs: 89_000 })), 2);
});

test("a tie is broken against the node whose promotion just failed", () => {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.begin({ reason: "open-timeout" });
  const given = reports({ 2: position({ token: cluster.first }), 3: position({ token: cluster.first }) });
  assert.equal(promotes(decideLeader(leaderInput(cluster.state, { reports: given, firstReportMs: 0 }))), 3);
});

test("after two failed promotions the next node is chosen, unless it lags too far or has an older history", () => {
  const cluster = steadyCluster();
  const choose = (lsn: string, token: Token = cluster.first) => {
    const given = reports({
      2: position({ token: cluster.first, lsn: "0/5000", lastPrimaryLsn: "0/5000" }),
      3: position({ token, lsn }),
    });
    return decideLeader(
      leaderInput(cluster.state, {
        reports: given,
        firstReportMs: 0,
        maximumLagOnFailover: 4096,
        gossip: known(cluster.first),
      }),
    );
  };
  for (const attempt of [1, 2]) {
    cluster.begin({ reason: "released" });
    assert.equal(promotes(choose("0/4FF0")), 2, `before attempt ${attempt}`);
    cluster.promote(2, cluster.first);
    cluster.grant();
  }
  cluster.begin({ reason: "released" });
  assert.equal(promotes(choose("0/4FF0")), 3);
  assert.match(
    JSON.stringify(choose("0/4FF0")),
    /16 bytes behind .*\. Node b has more WAL, but was promoted twice and never became writable/,
  );
  assert.equal(promotes(choose("0/3000")), 2);
  assert.equal(promotes(choose("0/4FF0", { term: 0, index: 1 })), 2);
});

// Membership

function changes(action: LeaderAction): unknown {
  assert.equal(action.type, "confChange", JSON.stringify(action));
  return (action as Extract<LeaderAction, { type: "confChange" }>).change.ops;
}

test("F28: a new member becomes a learner, and a voter once it has caught up in log and WAL", () => {
  const { state, first } = steadyCluster(["a", "b"]);
  assert.deepEqual(changes(decideLeader(leaderInput(state, { raft: { voters: [1] } }))), [
    { type: "addLearner", id: 2 },
  ]);
  const heard = (change: object, primary: object = {}): LeaderInput["gossip"] =>
    new Map([
      [1, { receivedAtMs: 99_900, gossip: gossip(1, { role: "primary", writeLsn: "0/300", ...primary }) }],
      [2, { receivedAtMs: 99_900, gossip: gossip(2, { token: first, ...change }) }],
    ]);
  const learner = (match: number, from: LeaderInput["gossip"]) =>
    decideLeader(
      leaderInput(state, {
        gossip: from,
        raft: { voters: [1], learners: [2], progress: [{ id: 2, match, recentActive: true }], lastIndex: 100 },
      }),
    );
  assert.deepEqual(changes(learner(90, heard({}))), [{ type: "addVoter", id: 2 }]);
  waits(learner(10, heard({})), /^$/);
  waits(learner(90, heard({ token: null })), /^$/);
  waits(learner(90, heard({ state: "catching up" })), /^$/);
  waits(learner(90, heard({}, { writeLsn: "1/0" })), /^$/);
  waits(learner(90, new Map()), /^$/);
});

test("a witness becomes a voter with the log alone", () => {
  const { state } = steadyCluster(["a", "w"]);
  const progress = [{ id: 2, match: 50, recentActive: true }];
  const input = leaderInput(state, { raft: { voters: [1], learners: [2], progress } });
  assert.deepEqual(changes(decideLeader(input)), [{ type: "addVoter", id: 2 }]);
});

test("a removed member leaves the Raft configuration, and a joint configuration is not changed", () => {
  const { state } = steadyCluster(["a", "b"]);
  assert.deepEqual(changes(decideLeader(leaderInput(state, { raft: { voters: [1, 2, 7] } }))), [
    { type: "remove", id: 7 },
  ]);
  waits(decideLeader(leaderInput(state, { raft: { voters: [1, 2, 7], votersOutgoing: [1] } })), /^$/);
});

test("a non-member leaves the Raft configuration only if the rest have a majority, and never removes itself", () => {
  const { state } = steadyCluster(["a", "b"]);
  const alive = (...ids: number[]) => ids.map((id) => ({ id, match: 50, recentActive: true }));
  const strangers = { voters: [1, 2, 7], progress: [...alive(1, 7), { id: 2, match: 50, recentActive: false }] };
  waits(decideLeader(leaderInput(state, { raft: strangers })), /^$/);
  const own = leaderInput(state, { selfId: 7, raft: { voters: [1, 2, 7], progress: alive(1, 2, 7) } });
  assert.deepEqual(decideLeader(own), {
    type: "transfer",
    to: 1,
    text: "this node was removed: handing Raft leadership to a",
  });
});

test("a member that came back with a new disk replaces its old id, unless that is the primary", () => {
  const cluster = steadyCluster(["a", "b"]);
  cluster.add(newMember("b", { incarnation: "new" }));
  assert.deepEqual(proposed(decideLeader(leaderInput(cluster.state))), { type: "removeMember", id: 2 });
  const primary = steadyCluster(["a", "b"]);
  primary.add(newMember("a", { incarnation: "new" }));
  waits(decideLeader(leaderInput(primary.state)), /^$/);
});

test("the grant directly follows the promotion only if every earlier lease has expired", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const answers = { reports: reports({ 2: position(), 3: position() }), firstReportMs: 99_000 };
  const waiting = decideLeader(leaderInput(cluster.state, answers));
  assert.equal(promotes(waiting), 2);
  assert.ok(!("next" in waiting));
  const free = decideLeader(leaderInput(cluster.state, { ...answers, mayGrant: { ok: true, why: "" } }));
  assert.equal(promotes(free), 2);
  assert.deepEqual("next" in free && free.next, { type: "grant", token: cluster.state.current });
});

test("a primary that is restarted while paused becomes primary again, and no other node does", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "pause", paused: true });
  release(cluster, cluster.first, "0/100");
  const heardOf = (role: "stopped" | "standby") => ({
    gossip: new Map([[1, { receivedAtMs: 100_000, gossip: gossip(1, { role }) }]]),
  });
  waits(decideLeader(leaderInput(cluster.state)), /failover is paused/);
  waits(decideLeader(leaderInput(cluster.state, heardOf("stopped"))), /failover is paused/);
  const command = proposed(decideLeader(leaderInput(cluster.state, heardOf("standby"))));
  assert.ok(command.type === "begin" && command.reason === "released" && command.target === 1);
  cluster.apply(command);
  const others = { reports: reports({ 2: position(), 3: position() }), firstReportMs: 0, phaseSinceMs: 0 };
  waits(decideLeader(leaderInput(cluster.state, others)), /automatic failover is paused; waiting for a/);
  const all = { ...others, reports: reports({ 1: position({ wasHolder: true }), 2: position(), 3: position() }) };
  assert.equal(promotes(decideLeader(leaderInput(cluster.state, all))), 1);
});

test("a node that is restarted while paused, before it has opened, is promoted again because no other will be", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "pause", paused: true });
  cluster.begin({ reason: "switchover", target: 2 });
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  release(cluster, token);
  const back = new Map([
    [2, { receivedAtMs: 100_000, gossip: gossip(2, { role: "promoting", state: "in recovery" }) }],
  ]);
  const at = (phaseSinceMs: number) => decideLeader(leaderInput(cluster.state, { phaseSinceMs, gossip: back }));
  waits(at(99_001), /gave up its promotion/);
  const command = proposed(at(99_000));
  assert.ok(command.type === "begin" && command.reason === "released" && command.target === 2);
});
