import assert from "node:assert/strict";
import { test } from "node:test";
import { decideLeader } from "../../../../../src/control/failover/leader.js";
import { hear } from "../../../../../src/control/peers/heard.js";
import type { CommandBody } from "../../../../../src/control/state/entries.js";
import type { Report } from "../../../../../src/control/state/promotion.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { beginSet, type Cluster, gossip, leaderInput, position, quorumCluster, silent, tags } from "../../fixtures.js";

type Change = Parameters<typeof leaderInput>[1];

function reports(given: Record<number, Report>): ReadonlyMap<number, Report> {
  return new Map(Object.entries(given).map(([id, report]) => [Number(id), report]));
}

/** What the leader makes of these reports: the promoted node, or why nobody is. The others are dead. */
function elects(cluster: Cluster, given: Record<number, Report>, change: Change = {}): number | string {
  const progress = Object.keys(given).map((id) => ({ id: Number(id), match: 50, recentActive: true }));
  const input = leaderInput(cluster.state, {
    selfId: 9,
    reports: reports(given),
    phaseSinceMs: 0,
    firstReportMs: 0,
    ...change,
    raft: { progress, ...change.raft },
  });
  const action = decideLeader(input);
  if (action.type === "wait") return action.text;
  assert.equal(action.type, "propose", JSON.stringify(action));
  const { command } = action as { command: CommandBody };
  assert.equal(command.type, "promote");
  return (command as Extract<CommandBody, { type: "promote" }>).node;
}

const older = (token: Token): Token => ({ ...token, index: token.index - 1 });

const five = ["a", "b", "c", "d", "e"] as const;

// Tests invariant quorum-keeps-commits.
test("F1: N - k positions of the set decide; with one fewer, the leader keeps waiting and names the missing nodes", () => {
  const cluster = quorumCluster(five, 2);
  const token = cluster.first;
  cluster.begin();
  const at = (lsn: string) => position({ token, lsn });
  const two = { 2: at("0/200"), 3: at("0/300") };
  const why = elects(cluster, two, { now: 1e9 });
  assert.match(String(why), /need 1 more of a, d, e, or a alone, the last primary$/);
  assert.equal(elects(cluster, { ...two, 4: at("0/100") }), 3);
});

test("an intact last primary decides an election alone, even before it has written its own marker", () => {
  const cluster = quorumCluster(five, 2);
  const first = cluster.first;
  cluster.begin();
  assert.equal(elects(cluster, { 1: position({ token: first }) }), 1);
  cluster.promote(2, first);
  cluster.grant();
  cluster.begin();
  assert.equal(elects(cluster, { 2: position({ token: first }) }), 2);
  assert.match(String(elects(cluster, { 1: position({ token: first, wasHolder: true }) })), /need 2 more/);
});

test("a last primary with a restored disk is incomplete if others reported more WAL", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const restored = position({ token, lsn: "0/100", wasHolder: true });
  const heard = new Map([[2, { receivedAtMs: 0, gossip: gossip(2, { token, replayLsn: "0/300" }) }]]);
  const why = elects(cluster, { 1: restored }, { gossip: heard });
  assert.match(String(why), /need 2 more of a \(its disk has lost WAL or was restored to an earlier state\), b, c$/);
  const b = position({ token, lsn: "0/300" });
  // What a and c acknowledged may be on c alone.
  assert.match(String(elects(cluster, { 1: restored, 2: b })), /need 1 more of a \(.*\), c/);
  assert.equal(elects(cluster, { 1: restored, 2: b, 3: position({ token, lsn: "0/400" }) }), 3);
});

test("a standby with a restored disk does not count, since it may have lost acknowledged commits", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const told = new Map([[2, hear(gossip(2, { token, replayLsn: "0/300" }), 2, new Map(), 0)]]);
  const heard = new Map([[2, hear(gossip(2, { token, replayLsn: "0/100" }), 2, told, 1)]]);
  const c = position({ token, lsn: "0/90" });
  const electsWith = (b: Report) => elects(cluster, { 2: b, 3: c }, { gossip: heard });
  assert.match(String(electsWith(position({ token, lsn: "0/100" }))), /need 1 more of a, b \(its disk has lost WAL/);
  assert.equal(electsWith(position({ token, lsn: "0/300" })), 2, "it has caught up");
  const elsewhere = position({ token, lsn: "0/100", timeline: 3 });
  assert.equal(electsWith(elsewhere), 2, "what it had told of is another history");
});

test("a last primary that lacks its own marker counts as restored if another node has it", () => {
  const cluster = quorumCluster();
  const old = cluster.first;
  const token = cluster.failover(1, old, 3, "0/200");
  cluster.begin();
  const heardOf = (seen: Parameters<typeof gossip>[1]) => ({
    gossip: new Map([[2, { receivedAtMs: 0, gossip: gossip(2, seen) }]]),
  });
  const restored = { 1: position({ token: old, lsn: "0/300" }) };
  assert.match(String(elects(cluster, restored, heardOf({ token, timeline: 3, replayLsn: "0/250" }))), /need 2 more/);
  assert.equal(elects(cluster, restored, heardOf({ token: old, replayLsn: "0/400" })), 1, "never confirmed to anybody");
});

test("a failed promotion does not imply that the last primary's disk was restored", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const promoted = new Map([[2, { receivedAtMs: 0, gossip: gossip(2, { token, timeline: 3, replayLsn: "0/300" }) }]]);
  assert.equal(elects(cluster, { 1: position({ token, wasHolder: true }) }, { gossip: promoted }), 1);
});

test("an unreplicated marker does not re-elect a node that no standby could follow", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const inVain = () => {
    cluster.begin();
    const token = cluster.promote(2, first);
    cluster.grant();
    cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
    return token;
  };
  const token = inVain();
  cluster.begin({ reason: "open-timeout" });
  const [b, c] = [position({ token, lsn: "0/260" }), position({ token: first, lsn: "0/200" })];
  assert.equal(elects(cluster, { 1: c, 2: b, 3: c }), 1);
  assert.equal(elects(cluster, { 2: b, 3: c }), 2, "a may have it, and have confirmed what b acknowledged");
  const behind = position({ token: first, lsn: "0/180" });
  assert.equal(elects(cluster, { 1: behind, 2: b, 3: c }), 2, "a has lost WAL, and may have lost the marker too");
  assert.equal(elects(cluster, { 1: c, 2: b, 3: position({ token, lsn: "0/220" }) }), 2, "c has it");
});

test("a primary that accepted writes ranks first by its marker, even if others have since lost it", () => {
  const cluster = quorumCluster();
  const token = cluster.failover(2, cluster.first, 3, "0/200");
  cluster.begin();
  const other = position({ token: cluster.first, lsn: "0/200" });
  assert.equal(elects(cluster, { 1: other, 2: position({ token, lsn: "0/260" }), 3: other }), 2);
});

test("a chosen node without a grant does not count as the last primary", () => {
  const cluster = quorumCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.begin();
  assert.match(String(elects(cluster, { 2: position({ token: cluster.first }) })), /need 1 more of a, c, or a alone/);
});

// Tests invariant rejoining-has-no-position.
test("a node that is rejoining or cannot report its position never counts towards an election", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const b = position({ token });
  assert.match(
    String(elects(cluster, { 2: b, 1: { kind: "rejoining" } }, { now: 1e9 })),
    /need 1 more of a \(rejoining\), c/,
  );
  assert.match(String(elects(cluster, { 2: b, 3: { kind: "unable", why: "down" } }, { now: 1e9 })), /c \(down\)/);
});

test("witnesses, and data nodes outside the set, never count and are never chosen", () => {
  const cluster = quorumCluster(["a", "b", "c", "d", "w"], 1, [1, 2, 3]);
  const token = cluster.first;
  cluster.begin();
  const far = position({ token, lsn: "9/0" });
  const why = elects(cluster, { 4: far, 5: far, 2: position({ token }) });
  assert.match(String(why), /need 1 more of a, c/);
  assert.equal(elects(cluster, { 4: far, 2: position({ token }), 3: position({ token, lsn: "0/201" }) }), 3);
});

test("while a set changes, both sets count with the smaller k", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  const token = cluster.first;
  beginSet(cluster, [1], 0);
  cluster.begin();
  assert.match(String(elects(cluster, { 2: position({ token }) })), /need 1 more of a/);
  assert.equal(elects(cluster, { 2: position({ token }), 1: position({ token, lsn: "0/300" }) }), 1);
});

test("in a set of one, no other node is promoted and the primary's silence starts no failover", () => {
  const cluster = quorumCluster(["a", "b", "w"], 0, [1]);
  const suspect = leaderInput(cluster.state, { selfId: 3, ...silent });
  const action = decideLeader(suspect);
  assert.ok(action.type === "wait");
  assert.match(action.text, /a is not responding as the primary; waiting for it: .* needs 1 .* can reach 0/);
  const paused = decideLeader({ ...suspect, state: { ...cluster.state, paused: true } });
  assert.ok(paused.type === "wait");
  assert.match(paused.text, /waiting for it: automatic failover is paused$/);
  cluster.begin();
  assert.match(String(elects(cluster, { 2: position({ token: cluster.first, lsn: "9/0" }) })), /need 1 more of a/);
});

test("a failover is begun for silence only when the living nodes of the set could decide it", () => {
  const cluster = quorumCluster(five, 2);
  const progress = (active: readonly number[]) =>
    [1, 2, 3, 4, 5].map((id) => ({ id, match: 50, recentActive: active.includes(id) }));
  const input = (active: readonly number[]) =>
    leaderInput(cluster.state, { selfId: 2, ...silent, raft: { progress: progress(active) } });
  assert.equal(decideLeader(input([2, 3, 4])).type, "propose");
  const action = decideLeader(input([2, 3]));
  assert.match(action.type === "wait" ? action.text : "", /needs 3 .* can reach 2/);
});

test("F10, F30: (token, LSN) ranks the candidates in quorum mode, and the lag limit does not apply", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const lag = {
    maximumLagOnFailover: 0,
    gossip: new Map([[1, { receivedAtMs: 0, gossip: gossip(1, { writeLsn: "9/0" }) }]]),
  };
  assert.equal(
    elects(cluster, { 2: position({ token, lsn: "0/200" }), 3: position({ token: older(token), lsn: "5/0" }) }, lag),
    2,
  );
});

test("if a node tagged nofailover has the best position, only a node with the same position is promoted", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  const c = cluster.state.members[2];
  assert.ok(c);
  cluster.apply({ type: "updateMember", member: { ...c, tags: { ...tags, nofailover: true } } });
  cluster.begin();
  const [near, far] = [position({ token, lsn: "0/200" }), position({ token, lsn: "0/300" })];
  assert.match(String(elects(cluster, { 2: near, 3: far })), /c has the best position but is tagged nofailover/);
  assert.equal(elects(cluster, { 2: far, 3: far }), 2);
});

test("F29: an operator may accept data loss, and history names the nodes that may have the lost commits", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"], 1, [1, 2, 3]);
  const token = cluster.begin();
  const given = { 4: position({ token: cluster.first, lsn: "0/200" }) };
  assert.match(String(elects(cluster, given)), /need 2 more of a, b, c/);
  cluster.apply({ type: "amendRecruit", token, target: null, allowDataLoss: true, text: "" });
  assert.equal(elects(cluster, given), 4);
  const action = decideLeader(
    leaderInput(cluster.state, { reports: reports(given), firstReportMs: 0, selfId: 9, raft: { progress: [] } }),
  );
  assert.match(JSON.stringify(action), /loss of acknowledged commits that only a, b, c may have/);
});

test("a target that is behind is promoted only if data loss is accepted, and history records the loss", () => {
  const cluster = quorumCluster();
  const token = cluster.begin({ target: 2 });
  const given = {
    2: position({ token: cluster.first, lsn: "0/200" }),
    3: position({ token: cluster.first, lsn: "0/300" }),
  };
  assert.equal(elects(cluster, given), 3);
  cluster.apply({ type: "amendRecruit", token, target: 2, allowDataLoss: true, text: "" });
  assert.equal(elects(cluster, given), 2);
});

test("no node is promoted while a pending entry may withdraw the acceptance of data loss", () => {
  const cluster = quorumCluster();
  const token = cluster.begin({ target: 2 });
  const given = {
    2: position({ token: cluster.first, lsn: "0/200" }),
    3: position({ token: cluster.first, lsn: "0/300" }),
  };
  cluster.apply({ type: "amendRecruit", token, target: 2, allowDataLoss: true, text: "" });
  assert.match(String(elects(cluster, given, { raft: { applied: 50, lastIndex: 51 } })), /until everything in the log/);
  cluster.apply({ type: "amendRecruit", token, target: 2, allowDataLoss: false, text: "" });
  assert.equal(elects(cluster, given, { raft: { applied: 51, lastIndex: 51 } }), 3);
});

test("after all nodes restart, the election waits for the last primary for 10 s", () => {
  const cluster = quorumCluster();
  const token = cluster.first;
  cluster.begin();
  const restarted = position({ token, followedSinceStart: false, isUnverified: true });
  const given = { 2: restarted, 3: restarted };
  assert.match(
    String(elects(cluster, given, { phaseSinceMs: 90_000 })),
    /it was restarted, and counts once the other nodes have answered/,
  );
  assert.equal(elects(cluster, given, { phaseSinceMs: 89_999 }), 2);
});

test("an operator's failover does not wait for the last primary, even if all standbys have restarted", () => {
  const cluster = quorumCluster();
  const restarted = position({ token: cluster.first, followedSinceStart: false });
  cluster.begin({ reason: "operator" });
  assert.equal(elects(cluster, { 2: restarted, 3: restarted }, { phaseSinceMs: 99_000 }), 2);
});

test("in a switchover, a node that replayed the shutdown checkpoint has everything, but only on the old primary's history", () => {
  const cluster = quorumCluster(five, 2);
  const { first } = cluster;
  cluster.apply({ type: "handover", from: first, target: 2 });
  cluster.apply({ type: "release", token: first, shutdownLsn: "0/500", text: "" });
  cluster.begin({ reason: "switchover", target: 2, waitLsn: "0/500" });
  assert.equal(elects(cluster, { 2: position({ token: first, lsn: "0/500" }) }), 2);
  assert.match(String(elects(cluster, { 2: position({ token: first, lsn: "0/4FF" }) })), /need 2 more/);
  assert.match(String(elects(cluster, { 2: position({ token: older(first), lsn: "0/500" }) })), /need 2 more/);
  const behind = { 2: position({ token: first }), 3: position({ token: first }), 4: position({ token: first }) };
  assert.match(String(elects(cluster, behind, { phaseSinceMs: 99_950 })), /no node has replayed 0\/500/);
  assert.equal(elects(cluster, behind, { now: 200_000 }), 2);
});

test("a standby with damaged WAL counts only if the chosen node has all that it has confirmed", () => {
  const cluster = quorumCluster(five, 2);
  const token = cluster.first;
  cluster.begin();
  const at = (lsn: string) => position({ token, lsn });
  const damaged = position({ token, lsn: "0/200", damagedUpTo: "0/500" });
  assert.match(
    String(elects(cluster, { 2: damaged, 3: at("0/400"), 4: at("0/300") })),
    /need 1 more of a, b \(its WAL is damaged from 0\/200 to 0\/500\), e/,
  );
  assert.equal(elects(cluster, { 2: damaged, 3: at("0/500"), 4: at("0/300") }), 3);
  assert.equal(elects(cluster, { 2: damaged, 3: at("0/400"), 4: at("0/300"), 5: at("0/300") }), 3);
  const diverged = position({ token: older(token), lsn: "0/900" });
  assert.match(String(elects(cluster, { 2: damaged, 3: diverged, 4: at("0/300") })), /need 1 more/);
  // Without d's WAL, c would be the best of three reports, but b has confirmed more.
  const findings = [{ check: "x", level: "error", subject: "", blocks: ["promotion"], problem: "", fix: "" } as const];
  const unfit = hear(gossip(4, { token, readiness: { findings, hbaRevision: 0 } }), 4, new Map(), 100_000);
  const all = { 2: damaged, 3: at("0/400"), 4: at("0/600"), 5: at("0/300") };
  assert.equal(elects(cluster, all, { gossip: new Map([[4, unfit]]) }), 4);
  assert.equal(elects(cluster, { ...all, 2: at("0/200") }, { gossip: new Map([[4, unfit]]) }), 3);
});
