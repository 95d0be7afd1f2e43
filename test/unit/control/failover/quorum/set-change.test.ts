import assert from "node:assert/strict";
import { test } from "node:test";
import { memberViews } from "../../../../../src/control/diagnosis/view.js";
import type { LeaderInput } from "../../../../../src/control/failover/decisions.js";
import { decideLeader } from "../../../../../src/control/failover/leader.js";
import {
  hasCaughtUp,
  isStranded,
  noneUnsynced,
  setChange,
  trackUnsynced,
} from "../../../../../src/control/failover/quorum/set-change.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../../src/control/peers/heard.js";
import type { CommandBody } from "../../../../../src/control/state/entries.js";
import {
  beginSet,
  type Cluster,
  gossip,
  leaderInput,
  newMember,
  quorumCluster,
  settleSet,
  steadyCluster,
  tags,
} from "../../fixtures.js";
import { responding } from "../../leader-fixtures.js";

const now = 100_000;

/** a writes at 0/300; the given nodes stream from it, the others are not heard of. */
function heard(cluster: Cluster, streaming: readonly number[], change: Partial<Gossip> = {}): LeaderInput["gossip"] {
  const holder = cluster.state.lastGranted?.holder ?? 1;
  const token = cluster.state.current;
  const primary = gossip(holder, { role: "primary", state: "running", token, writeLsn: "0/300" });
  const standbys = streaming.map((id) => gossip(id, { token, receiveLsn: "0/300", ...change }));
  return new Map([primary, ...standbys].map((one) => [one.id, { receivedAtMs: now, gossip: one }]));
}

type Change = Parameters<typeof leaderInput>[1];

/** The set that the leader wants: members and k; null: it is content. */
function wants(cluster: Cluster, change: Change = {}): unknown {
  const action = decideLeader(leaderInput(cluster.state, change));
  if (action.type !== "propose") return null;
  const { command } = action as { command: CommandBody };
  if (command.type !== "beginSetChange") return null;
  assert.equal(cluster.try(command).ok, true, "what the leader proposes is accepted");
  return [command.members, command.acks];
}

const late = (...ids: number[]) => new Map(ids.map((id) => [id, now - 1001]));

test("asynchronous mode has no set; quorum mode begins with the primary and the streaming standbys", () => {
  const cluster = steadyCluster();
  assert.equal(wants(cluster, { gossip: heard(cluster, [2, 3]) }), null);
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2]) }), [[1, 2], 1]);
  // Nothing was proven yet: the third may still come along.
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2, 3]) }), [[1, 2, 3], 1]);
  assert.equal(wants(cluster, { gossip: heard(cluster, [2, 3]) }), null);
  settleSet(cluster);
  assert.equal(wants(cluster, { gossip: heard(cluster, [2, 3]) }), null);
});

test("F3: a standby enters when it streams, has the marker, and is at most a segment behind", () => {
  const cluster = quorumCluster(["a", "b", "c"], 1, [1, 2]);
  const enters = (change: Partial<Gossip>) => {
    const writing = new Map(heard(cluster, [2, 3], change));
    return decideLeader(leaderInput(cluster.state, { gossip: writing })).type === "propose";
  };
  assert.equal(enters({ state: "catching up" }), false);
  assert.equal(enters({ token: null }), false);
  assert.equal(enters({}), true);
  const far = new Map(heard(cluster, [2, 3]));
  far.set(1, { receivedAtMs: now, gossip: gossip(1, { role: "primary", writeLsn: "0/1000301" }) });
  assert.equal(decideLeader(leaderInput(cluster.state, { gossip: far })).type, "wait");
  far.set(1, { receivedAtMs: now, gossip: gossip(1, { role: "primary", writeLsn: "0/1000300" }) });
  assert.equal(decideLeader(leaderInput(cluster.state, { gossip: far })).type, "propose");
});

test("blocked commits are reported with the standbys that are not streaming", () => {
  const cluster = quorumCluster();
  const says = (change: Change) => {
    const action = decideLeader(leaderInput(cluster.state, change));
    return action.type === "wait" ? action.text : action.type;
  };
  assert.equal(says({ unsyncedSinceMs: late(2) }), "", "c is enough");
  assert.equal(
    says({
      unsyncedSinceMs: new Map([
        [2, now - 100],
        [3, now - 100],
      ]),
    }),
    "",
    "they are about to",
  );
  assert.equal(
    says({ unsyncedSinceMs: late(2, 3) }),
    "commits wait for 1 of b, c besides the primary a; no WAL is reaching b, c",
  );
  const closed = (upstream: string | null) =>
    heard(cluster, [2, 3], { role: "stopped", state: "unreachable", token: null, upstream });
  assert.equal(says({ unsyncedSinceMs: late(2, 3), gossip: closed("a") }), "", "they only reject connections");
  assert.match(says({ unsyncedSinceMs: late(2, 3), gossip: closed(null) }), /^commits wait/);
});

test("a primary is stranded when its standbys are up but cannot stream from it", () => {
  const { state } = quorumCluster();
  const isAlone = (...standbys: ReadonlyArray<Partial<Gossip>>) =>
    isStranded({
      state,
      now,
      gossip: new Map(standbys.map((change, at) => [at + 2, { receivedAtMs: now, gossip: gossip(at + 2, change) }])),
    });
  const idle: Partial<Gossip> = { state: "in recovery" };
  assert.equal(isAlone(idle, idle), true);
  assert.equal(isAlone(idle, { token: state.current }), false, "one is enough");
  assert.equal(isAlone(idle), false, "without c nobody could be chosen");
  assert.equal(isAlone(idle, { role: "stopped", state: "rejoining" }), false);
});

test("a connected standby that receives no WAL does not count as streaming", () => {
  const cluster = quorumCluster();
  const { state } = cluster;
  const gossip = new Map<number, Heard>();
  const hearAll = (atMs: number, lsn: { readonly written: string; readonly received: string }) => {
    for (const [id, one] of heard(cluster, [2, 3], { receiveLsn: lsn.received })) {
      const reported = id === 1 ? { ...one.gossip, writeLsn: lsn.written } : one.gossip;
      gossip.set(id, hear(reported, id, gossip, atMs));
    }
    const late = [...trackUnsynced(noneUnsynced, { state, gossip, now: atMs }).sinceMs.keys()];
    const named = memberViews(state, null, gossip, atMs).filter(({ problem }) => problem?.includes("MTU"));
    return [late, named.map(({ id }) => id), isStranded({ state, gossip, now: atMs })];
  };
  const idle = { written: "0/300", received: "0/300" };
  const stuck = { ...idle, written: "0/400" };
  hearAll(0, idle);
  assert.deepEqual(hearAll(60_000, idle), [[], [], false], "nothing is written");
  assert.deepEqual(hearAll(60_100, stuck), [[], [], false]);
  assert.deepEqual(hearAll(90_000, stuck), [[], [], false], "it may be on its way");
  assert.deepEqual(hearAll(90_200, stuck), [[2, 3], [2, 3], true]);
  assert.deepEqual(hearAll(90_300, { ...stuck, received: "0/380" }), [[], [], false]);
});

test("a dead standby stays in the set while others can acknowledge, but a tagged or removed one leaves", () => {
  const cluster = quorumCluster();
  assert.equal(wants(cluster, { unsyncedSinceMs: late(2) }), null);
  const c = cluster.state.members[2];
  assert.ok(c);
  cluster.apply({ type: "updateMember", member: { ...c, tags: { ...tags, nosync: true } } });
  assert.deepEqual(wants(cluster), [[1, 2], 1]);
  settleSet(cluster);
  cluster.apply({ type: "removeMember", id: 2 });
  assert.deepEqual(wants(cluster, { raft: { voters: [1, 3] } }), [[1], 0]);
});

test("a node that is to be removed leaves the set when the others can acknowledge without it, not earlier", () => {
  const cluster = quorumCluster();
  cluster.apply({ type: "removeMember", id: 2 });
  const deadC = { unsyncedSinceMs: late(3), raft: { progress: [{ id: 2, match: 50, recentActive: true }] } };
  assert.equal(wants(cluster, deadC), null, "c does not stream: commits need b");
  assert.equal(wants(cluster, { unsyncedSinceMs: late(3) }), null, "nor when it merely does not stream");
  assert.deepEqual(wants(cluster), [[1, 3], 1]);
  settleSet(cluster);
  const next = decideLeader(leaderInput(cluster.state));
  assert.deepEqual(next.type === "propose" && next.command, { type: "removeMember", id: 2 });
});

test("a node that is to be removed stays while it is the only one of several standbys that streams", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"]);
  cluster.apply({ type: "removeMember", id: 2 });
  assert.equal(wants(cluster, { unsyncedSinceMs: late(3, 4) }), null);
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(3) }), [[1, 3, 4], 1]);
});

test("if every standby must acknowledge, one that stops streaming leaves after the failover delay, until it streams again", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  assert.equal(wants(cluster, { unsyncedSinceMs: new Map([[2, now - 1000]]) }), null);
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(2) }), [[1], 0]);
  settleSet(cluster);
  assert.equal(wants(cluster, { unsyncedSinceMs: late(2) }), null);
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2]) }), [[1, 2], 1]);
});

test("if others could acknowledge, only completely silent nodes leave the set", () => {
  const cluster = quorumCluster(["a", "b", "c", "d", "w"], 2);
  const standbys = late(3, 4);
  assert.equal(wants(cluster, { unsyncedSinceMs: standbys }), null, "c and d are alive: they will stream again");
  const progress = [1, 2, 5].map((id) => ({ id, match: 50, recentActive: true }));
  assert.equal(
    wants(cluster, { unsyncedSinceMs: standbys, raft: { progress }, gossip: heard(cluster, [2, 3, 4]) }),
    null,
  );
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: standbys, raft: { progress } }), [[1, 2], 1]);
});

test("a vote-only node that is being copied leaves the set like a silent one", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  const copying = heard(cluster, [2], { state: "rejoining" });
  assert.deepEqual(wants(cluster, { gossip: copying, unsyncedSinceMs: late(2) }), [[1], 0]);
  settleSet(cluster);
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2]) }), [[1, 2], 1]);
});

test("a node leaves the set during a long copy, so that a complete standby can be elected alone", () => {
  const cluster = quorumCluster();
  const copying = heard(cluster, [2, 3]);
  const b = copying.get(2);
  assert.ok(b);
  const gossip = new Map([...copying, [2, { ...b, gossip: { ...b.gossip, state: "rejoining" as const } }]]);
  const since = (leases: number) => new Map([[2, now - leases * 1000 - 1]]);
  assert.equal(wants(cluster, { gossip, unsyncedSinceMs: since(19) }), null, "a rewind is over soon");
  assert.deepEqual(wants(cluster, { gossip, unsyncedSinceMs: since(20) }), [[1, 3], 1]);
  settleSet(cluster);
  const lateC = new Map([...since(21), ...late(3)]);
  assert.equal(wants(cluster, { gossip, unsyncedSinceMs: lateC }), null, "the promise is as strong as before");
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2, 3]) }), [[1, 2, 3], 1]);
});

for (const state of ["rejoining", "stopped"] as const) {
  test(`the votes of nodes whose server is ${state} do not let the synchronous set shrink`, () => {
    const cluster = quorumCluster();
    const voting = heard(cluster, [2, 3], { state });
    assert.equal(wants(cluster, { gossip: voting, unsyncedSinceMs: late(2) }), null, "c can acknowledge");
    assert.equal(wants(cluster, { gossip: voting, unsyncedSinceMs: late(2, 3) }), null, "commits wait");
  });
}

test("a promoted node whose marker is not acknowledged drops failed standbys before it becomes writable", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  assert.equal(wants(cluster, { unsyncedSinceMs: late(1) }), null);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/300" });
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(1) }), [[2], 0]);
  settleSet(cluster);
  assert.deepEqual([cluster.state.durability.members, cluster.state.phase.kind], [[2], "granted"]);
});

test("a target set that can no longer be proven is replaced", () => {
  const cluster = quorumCluster(["a", "b", "w"], 0, [1]);
  assert.deepEqual(wants(cluster, { gossip: heard(cluster, [2]) }), [[1, 2], 1]);
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(2) }), [[1], 0]);
});

test("no change is begun during a switchover, after a release, or while the Raft configuration is joint", () => {
  const joint = quorumCluster(["a", "b", "w"]);
  const unsyncedSinceMs = late(2);
  assert.equal(wants(joint, { unsyncedSinceMs, raft: { votersOutgoing: [1, 2] } }), null);
  joint.apply({ type: "handover", from: joint.first, target: 2 });
  assert.equal(wants(joint, { unsyncedSinceMs }), null);
  const released = quorumCluster(["a", "b", "w"]);
  released.apply({ type: "pause", paused: true });
  released.apply({ type: "release", token: released.first, shutdownLsn: null, text: "" });
  assert.equal(wants(released, { unsyncedSinceMs }), null);
});

test("after an operator waives the guarantee, the same set is proven again", () => {
  const cluster = quorumCluster();
  cluster.begin({ allowDataLoss: true });
  cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.opened(3, "0/300");
  assert.equal(cluster.state.durability.inForce, null);
  assert.deepEqual(wants(cluster), [[1, 2, 3], 1]);
  settleSet(cluster, "0/400");
  assert.deepEqual(cluster.state.durability.inForce, { token: cluster.state.current, lsn: "0/400" });
});

test("after an operator waives the guarantee, hung servers are not waited for even if their agents respond", () => {
  const cluster = quorumCluster();
  const promoteTwo = (allowDataLoss: boolean) => {
    cluster.begin({ allowDataLoss });
    const token = cluster.promote(2, cluster.first);
    cluster.grant();
    cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/300" });
  };
  promoteTwo(false);
  assert.equal(wants(cluster, { unsyncedSinceMs: late(1, 3) }), null, "as long as there is a promise");
  promoteTwo(true);
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(1) }), [[1, 2, 3], 1], "one of them can acknowledge");
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(1, 3) }), [[2], 0]);
});

test("a new voter changes k, and a new disk under an old name enters as another member", () => {
  const cluster = quorumCluster();
  cluster.add(newMember("c", { incarnation: "new" }));
  cluster.apply({ type: "removeMember", id: 3 });
  assert.deepEqual(wants(cluster, { raft: { voters: [1, 2, 4] }, gossip: heard(cluster, [2]) }), [[1, 2], 1]);
  assert.deepEqual(wants(cluster, { raft: { voters: [1, 2, 4] }, gossip: heard(cluster, [2, 4]) }), [[1, 2, 4], 1]);
});

test("the not-streaming timer starts at the marker, restarts for each primary and is cleared by streaming", () => {
  const cluster = quorumCluster();
  const poll = (before: typeof noneUnsynced, at: number, streaming: readonly number[]) =>
    trackUnsynced(before, { state: cluster.state, gossip: heard(cluster, streaming), now: at });
  const first = poll(noneUnsynced, now, [2]);
  assert.deepEqual([...first.sinceMs], [[3, now]]);
  const second = poll(first, now + 500, [2]);
  assert.deepEqual([...second.sinceMs], [[3, now]]);
  assert.deepEqual([...poll(second, now + 600, [2, 3]).sinceMs], []);
  // Gossip that is older than a lease tells nothing any more.
  assert.deepEqual([...poll(second, now + 1001, [2]).sinceMs.keys()].sort(), [2, 3]);
  cluster.begin();
  assert.deepEqual([...poll(second, now, [2]).sinceMs], []);
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  assert.deepEqual([...poll(second, now, []).sinceMs], [], "there is nobody to stream from yet");
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/300" });
  assert.deepEqual(
    [...poll(second, now + 700, []).sinceMs],
    [
      [1, now + 700],
      [3, now + 700],
    ],
  );
});

test("a change under way is not begun again", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  beginSet(cluster, [1], 0);
  assert.equal(wants(cluster, { unsyncedSinceMs: late(2) }), null);
});

test("no set change begins while the primary does not renew, because a smaller k would require its position in an election", () => {
  const cluster = quorumCluster(["a", "b"], 1, [1, 2]);
  cluster.apply({ type: "pause", paused: true });
  const alone = { gossip: heard(cluster, []), unsyncedSinceMs: late(2) };
  // b does not stream since a is gone, not the other way round; it has everything that a acknowledged.
  assert.equal(wants(cluster, { ...alone, lastAcceptedMs: now - 900 }), null);
  // Nor does a leader know better that was just elected.
  assert.equal(wants(cluster, { ...alone, lastAcceptedMs: null }), null);
  assert.deepEqual(wants(cluster, alone), [[1], 0]);
});

/** Raft progress in which only these voters answer the leader. */
const active = (...ids: number[]) => ({ progress: ids.map((id) => ({ id, match: 50, recentActive: true })) });

function tag(cluster: Cluster, id: number, change: Partial<typeof tags>): void {
  const member = cluster.state.members.find((one) => one.id === id);
  assert.ok(member);
  cluster.apply({ type: "updateMember", member: { ...member, tags: { ...tags, ...change } } });
}

test("no change begins without a primary, or before a leader that has just started accepts a renewal", () => {
  const cluster = quorumCluster();
  tag(cluster, 3, { nosync: true });
  const started = (lastAcceptedMs: number | null) =>
    setChange(leaderInput(cluster.state, { now: 500, lastAcceptedMs }));
  assert.notEqual(started(490), null);
  assert.equal(started(null), null);
  cluster.begin();
  assert.equal(started(490), null);
});

test("a change that overrides no standby's tags is understood by every release, even if the primary is tagged", () => {
  const cluster = quorumCluster(["a", "b", "c"], 1, [1, 2]);
  tag(cluster, 1, { nosync: true });
  const action = setChange(leaderInput(cluster.state, { gossip: heard(cluster, [2, 3]) }));
  assert.ok(action?.type === "propose" && action.command.type === "beginSetChange");
  assert.equal(action.command.despiteTags, undefined);
  assert.equal(action.command.text, "Commits will wait for 1 of b, c besides the primary a.");
});

test("without quorum rules, a learner does not enter the set", () => {
  const cluster = quorumCluster(["a", "b", "c"], 1, [1, 2]);
  const raft = { voters: [1, 2], learners: [3] };
  assert.equal(setChange(leaderInput(cluster.state, { raft, gossip: heard(cluster, [2, 3]) })), null);
});

test("a standby that is not being copied stays in the set however long it does not stream", () => {
  const cluster = quorumCluster();
  assert.equal(wants(cluster, { gossip: heard(cluster, [3]), unsyncedSinceMs: new Map([[2, 0]]) }), null);
});

test("standbys in a long copy stay in the set while the other voters are no majority", () => {
  const cluster = quorumCluster(["a", "b", "c", "d"]);
  const copying = (...ids: number[]) => ({
    gossip: heard(cluster, ids, { state: "rejoining" }),
    unsyncedSinceMs: new Map(ids.map((id) => [id, 0])),
  });
  assert.equal(wants(cluster, copying(3, 4)), null);
  assert.deepEqual(wants(cluster, copying(4)), [[1, 2, 3], 1]);
});

test("a primary whose only other live voter is rejoining does not continue alone", () => {
  const cluster = quorumCluster();
  const gossip = heard(cluster, [3], { state: "rejoining" });
  assert.equal(wants(cluster, { gossip, unsyncedSinceMs: late(2, 3), raft: active(1, 3) }), null);
});

test("standbys that are rejoining, or were last heard over a lease ago, leave when too few others remain", () => {
  const shrinks = (change: (cluster: Cluster) => Change) => {
    const cluster = quorumCluster(["a", "b", "c", "d", "w"], 2);
    return wants(cluster, { unsyncedSinceMs: late(3, 4), ...change(cluster) });
  };
  const heardAgo = (ms: number) => () => ({
    raft: active(1, 2, 5),
    gossip: new Map([3, 4].map((id) => [id, { receivedAtMs: now - ms, gossip: gossip(id) }])),
  });
  const rejoining = (cluster: Cluster) => ({ gossip: heard(cluster, [3, 4], { state: "rejoining" }) });
  assert.deepEqual(shrinks(rejoining), [[1, 2], 1]);
  assert.deepEqual(shrinks(heardAgo(1001)), [[1, 2], 1]);
  assert.equal(shrinks(heardAgo(1000)), null);
});

test("a primary is stranded only if it is open and enough electable standbys were heard within a lease", () => {
  const cluster = quorumCluster();
  const idle = (id: number, agoMs = 0) =>
    [id, { receivedAtMs: now - agoMs, gossip: gossip(id, { state: "in recovery" }) }] as const;
  const isAlone = (...reported: ReadonlyArray<readonly [number, Heard]>) =>
    isStranded({ state: cluster.state, now, gossip: new Map(reported) });
  assert.equal(isAlone(idle(2), idle(3, 1000)), true);
  assert.equal(isAlone(idle(2), idle(3, 1001)), false, "c is silent");
  assert.equal(isAlone(idle(1), idle(2)), false, "a primary that restarted in recovery is not its own standby");
  cluster.begin();
  cluster.promote(1, cluster.first);
  cluster.grant();
  assert.equal(isAlone(idle(2), idle(3)), false, "a has not opened");
  cluster.opened(3, "0/300");
  assert.equal(isAlone(idle(2), idle(3)), true);
  tag(cluster, 3, { nofailover: true });
  assert.equal(isAlone(idle(2), idle(3)), false, "c cannot be promoted");
});

test("a standby has caught up only by a recent write position of the primary", () => {
  const cluster = steadyCluster();
  const caughtUp = (primary: Partial<Gossip> | "unheard", agoMs = 0) => {
    const all = new Map(heard(cluster, [2]));
    if (primary === "unheard") all.delete(1);
    else all.set(1, { receivedAtMs: now - agoMs, gossip: gossip(1, { role: "primary", ...primary }) });
    return hasCaughtUp({ state: cluster.state, gossip: all, now }, 2);
  };
  assert.equal(caughtUp({ writeLsn: "0/300" }, 1000), true);
  assert.equal(caughtUp({ writeLsn: "0/300" }, 1001), false);
  assert.equal(caughtUp({ role: "stopped", state: "unreachable", writeLsn: null }), false);
  assert.equal(caughtUp("unheard"), false);
});

test("a streaming standby has not caught up before the primary opens, or after its own removal", () => {
  const cluster = steadyCluster();
  const caughtUp = () => hasCaughtUp({ state: cluster.state, gossip: heard(cluster, [3]), now }, 3);
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  assert.equal(caughtUp(), false);
  cluster.opened(3, "0/300");
  assert.equal(caughtUp(), true);
  cluster.apply({ type: "removeMember", id: 3 });
  assert.equal(caughtUp(), false);
});

test("a witness has no not-streaming timer", () => {
  const { state } = quorumCluster(["a", "b", "w"]);
  assert.deepEqual([...trackUnsynced(noneUnsynced, { state, gossip: new Map(), now }).sinceMs.keys()], [2]);
});

test("live standbys leave after five leases without WAL, if another streams and a majority remains", () => {
  const stalled = (...ids: number[]) => ({ unsyncedSinceMs: new Map(ids.map((id) => [id, now - 5001])) });
  const withWitness = () => quorumCluster(["a", "b", "c", "d", "w"], 2);
  assert.deepEqual(wants(withWitness(), stalled(3, 4)), [[1, 2], 1]);
  assert.equal(wants(withWitness(), stalled(2, 3, 4)), null);
  assert.equal(wants(quorumCluster(["a", "b", "c", "d", "e"], 2), stalled(3, 4, 5)), null);
});

test("before a promoted node opens, live standbys leave after two leases without WAL, so that it opens in time", () => {
  const cluster = quorumCluster(["a", "b", "c", "d", "w"], 2);
  const stalledFor = (ms: number) => wants(cluster, { unsyncedSinceMs: new Map([3, 4].map((id) => [id, now - ms])) });
  assert.equal(stalledFor(2001), null);
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/300" });
  assert.equal(stalledFor(2000), null);
  assert.deepEqual(stalledFor(2001), [[1, 2], 1]);
});

test("the set does not change while the primary is unresponsive, because it could not prove the new one", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  const primary = (unresponsive: boolean) => new Map([[1, { receivedAtMs: now, gossip: gossip(1, { unresponsive }) }]]);
  assert.deepEqual(wants(cluster, { unsyncedSinceMs: late(2), gossip: primary(false) }), [[1], 0]);
  assert.equal(wants(cluster, { unsyncedSinceMs: late(2), gossip: primary(true) }), null);
});

test("beside a standby that is still replaying, a new primary commits alone only by choice", () => {
  const cluster = quorumCluster();
  const election = cluster.begin();
  cluster.promote(3, cluster.first);
  cluster.grant();
  cluster.apply({ type: "marked", token: election, timeline: 3, forkLsn: "0/200" });
  const walBound = { election, token: cluster.first, timeline: 2, lsn: "0/200" };
  const wantsBeside = (a: Partial<Gossip>, b: Partial<Gossip>) => {
    const reported = [gossip(1, a), gossip(2, { token: cluster.first, state: "in recovery", ...b })];
    const all = new Map(reported.map((one) => [one.id, hear(one, one.id, new Map(), now)]));
    return wants(cluster, { selfId: 3, gossip: all, unsyncedSinceMs: late(1, 2), raft: responding(1, 2) });
  };
  const stopping = { role: "stopped", state: "stopping" } as const;
  assert.equal(wantsBeside(stopping, {}), null);
  assert.equal(wantsBeside(stopping, { walBound }), null);
  cluster.apply({ type: "configure", base: 0, document: { quorum: { strict: false } }, summary: "" });
  assert.equal(wantsBeside(stopping, {}), null);
  assert.deepEqual(wantsBeside(stopping, { walBound }), [[3], 0]);
});

test("a standby with a stuck receiver becomes late and does not enter the set, but the primary is not stranded", () => {
  const cluster = quorumCluster();
  const input = { state: cluster.state, gossip: heard(cluster, [2, 3], { isReceiverStuck: true }), now };
  assert.deepEqual([...trackUnsynced(noneUnsynced, input).sinceMs.keys()], [2, 3]);
  assert.equal(hasCaughtUp(input, 2), false);
  assert.equal(isStranded(input), false);
  assert.equal(wants(cluster, { gossip: input.gossip, unsyncedSinceMs: late(2, 3) }), null);
});
