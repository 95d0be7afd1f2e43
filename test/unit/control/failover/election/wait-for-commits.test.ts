import assert from "node:assert/strict";
import { test } from "node:test";
import { checkCrashWait, OutageClock } from "../../../../../src/control/failover/crash-wait.js";
import type { LeaderInput } from "../../../../../src/control/failover/decisions.js";
import { decideLeader } from "../../../../../src/control/failover/leader.js";
import { unreplicatedFrom } from "../../../../../src/control/failover/wal-handover.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../../src/control/peers/heard.js";
import type { Member } from "../../../../../src/control/state/member.js";
import type { Report } from "../../../../../src/control/state/promotion.js";
import { gossip, leaderInput, newCluster, position, quorumCluster, steadyCluster, tags } from "../../fixtures.js";
import { elect, heard, release, retag } from "../../leader-fixtures.js";

const now = 100_000;

interface Scene {
  readonly cluster?: ReturnType<typeof steadyCluster>;
  readonly reported?: Partial<Gossip>;
  readonly lastCommit?: string;
  readonly silentMs?: number;
  readonly outageMs?: number;
  readonly leader?: number;
  readonly isLeaseOver?: boolean;
  readonly ownLsn?: string;
  readonly allowDataLoss?: boolean;
  readonly isRequested?: boolean;
  readonly isCDown?: boolean;
  /** How far a standby has fetched, and how long ago it last advanced. */
  readonly fetched?: readonly [id: number, handedLsn: string, agoMs: number];
  readonly maximumLag?: number;
}

/** Node a has crashed; b is at 0/300 and c at 0/200. Returns the leader's decision as text. */
function decide({ cluster = steadyCluster(), lastCommit, silentMs = 10, outageMs = 500, ...scene }: Scene): string {
  const token = cluster.first;
  cluster.begin({ reason: scene.isRequested ? "operator" : "released", allowDataLoss: scene.allowDataLoss ?? false });
  const reported = gossip(1, {
    role: "stopped",
    state: "stopped",
    replayLsn: null,
    crashWaitMs: 30_000,
    ...(lastCommit && { lastCommit: { token, lsn: lastCommit } }),
    ...(scene.reported?.role === undefined && { endOf: token }),
    ...scene.reported,
  });
  const own: Report = scene.ownLsn ? position({ token, lsn: scene.ownLsn }) : { kind: "unable", why: "it is down" };
  const all = new Map<number, Heard>([
    [1, { receivedAtMs: now - silentMs, gossip: JSON.parse(JSON.stringify(reported)) }],
  ]);
  if (scene.fetched) {
    const [id, handedLsn, agoMs] = scene.fetched;
    all.set(id, {
      receivedAtMs: now,
      gossip: gossip(id),
      advance: { token, handedLsn, replayLsn: "0/200", atMs: now - agoMs },
    });
  }
  const change: Partial<LeaderInput> = {
    ...(scene.maximumLag !== undefined && { maximumLagOnFailover: scene.maximumLag }),
    selfId: scene.leader ?? 2,
    mayGrant: { ok: scene.isLeaseOver ?? true, why: "" },
    outageSinceMs: now - outageMs,
    gossip: all,
    reports: new Map([
      [1, own],
      [2, position({ token, lsn: "0/300" })],
      [3, scene.isCDown ? { kind: "unable", why: "it is down" } : position({ token, lsn: "0/200" })],
    ]),
  };
  const action = decideLeader(leaderInput(cluster.state, change));
  return action.type === "propose" && "text" in action.command
    ? action.command.text
    : "text" in action
      ? action.text
      : "";
}

const promotedAtOnce = /^Promoting node b[^.]*\.( It [^.]*behind[^.]*\.)?$/;

test("a standby that has the crashed primary's last commit is promoted at once", () => {
  assert.match(decide({ lastCommit: "0/300" }), promotedAtOnce);
});

test("a standby with every commit is not promoted while it replays a large backlog of handed WAL", () => {
  assert.match(decide({ lastCommit: "0/300", fetched: [2, "0/9000000", 100] }), /waiting for b to replay/);
  assert.match(decide({ lastCommit: "0/300", fetched: [2, "0/9000000", 7001] }), promotedAtOnce, "replay has stalled");
  assert.match(decide({ lastCommit: "0/300", fetched: [2, "0/9000", 100] }), promotedAtOnce, "the backlog is small");
  assert.match(decide({ lastCommit: "0/300", fetched: [3, "0/9000000", 100] }), promotedAtOnce, "it is another node's");
});

test("commits that a standby has fetched are awaited after the old primary's host is lost", () => {
  const lost = { lastCommit: "0/900", silentMs: 20_000 };
  assert.match(decide({ ...lost, fetched: [3, "0/900", 100] }), /waiting for c to replay/);
  assert.match(decide({ ...lost, fetched: [3, "0/900", 7001] }), /^Promoting node b/);
  assert.match(decide({ ...lost, fetched: [3, "0/900", 100], allowDataLoss: true }), /^Promoting node b/);
});

test("the lag limit is reported only when the wait for the crashed primary is over", () => {
  assert.match(decide({ lastCommit: "0/900", maximumLag: 0 }), /waiting for a to recover/);
  assert.match(decide({ lastCommit: "0/900", maximumLag: 0, outageMs: 31_000 }), /maximum_lag_on_failover/);
});

test("a standby that has the last commit needs no report from another standby", () => {
  assert.match(decide({ isCDown: true, lastCommit: "0/300" }), promotedAtOnce);
  assert.match(decide({ isCDown: true, lastCommit: "0/308" }), /1 of 2 needed data nodes/);
  const cluster = steadyCluster();
  retag(cluster, 2, { nofailover: true });
  assert.match(decide({ cluster, isCDown: true, lastCommit: "0/300" }), /b is tagged nofailover/);
});

test("a last commit counts only if the server had exited or its agent had applied begin", () => {
  const scene = { isCDown: true, lastCommit: "0/300" };
  const lapsed = { role: "primary", state: "running" } as const;
  const { index } = steadyCluster().begin({ reason: "released" });
  assert.match(decide(scene), promotedAtOnce);
  assert.match(decide({ ...scene, reported: { ...lapsed, applied: index - 1 } }), /1 of 2 needed data nodes/);
  assert.match(decide({ ...scene, reported: { ...lapsed, applied: index } }), promotedAtOnce);
});

test("F34: the election waits for a crashed primary whose last commit is missing or unknown", () => {
  assert.match(decide({ lastCommit: "0/308" }), /b lacks commits of a up to 0\/308; waiting for a to recover/);
  assert.match(decide({}), /b may lack commits of a; waiting for a to recover/);
  const ofAnotherToken = { lastCommit: { token: { term: 0, index: 1 }, lsn: "0/100" } };
  assert.match(decide({ reported: ofAnotherToken }), /b may lack commits of a; waiting/);
});

test("the last commit is not trusted while the old lease may be running", () => {
  assert.match(decide({ lastCommit: "0/300", isLeaseOver: false }), /b may lack commits of a; waiting/);
});

test("a crashed primary that is the leader never counts itself as lost", () => {
  assert.match(decide({ leader: 1, silentMs: 20_000 }), /waiting for a to recover/);
});

test("the recovered primary is chosen again", () => {
  assert.match(decide({ lastCommit: "0/308", ownLsn: "0/308" }), /^Promoting node a/);
});

test("history says why commits on a running host were given up", () => {
  const lastCommit = "0/308";
  assert.match(decide({ lastCommit, outageMs: 30_000 }), /waiting for a/);
  assert.match(
    decide({ lastCommit, outageMs: 30_001 }),
    /^Promoting node b\b.* up to 0\/308, which did not recover within .*30 s/,
  );
  assert.match(decide({ lastCommit, allowDataLoss: true }), /^Promoting node b\b.*an operator accepted their loss/);
  assert.match(decide({ lastCommit, reported: { crashWaitMs: 0 } }), /^Promoting node b\b.*whose storage has failed/);
  assert.match(decide({ lastCommit, silentMs: 10_000 }), /waiting for a/);
  assert.match(decide({ lastCommit, silentMs: 10_001 }), /^Promoting node b\b.*whose agent no longer answers/);
  const cluster = steadyCluster();
  const member = { ...(cluster.state.members[0] as Member), tags: { ...tags, nofailover: true } };
  cluster.apply({ type: "updateMember", member });
  assert.match(decide({ cluster, lastCommit }), /^Promoting node b\b.*which cannot be promoted again/);
});

test("a host that was lost with its lease does not delay the election, but a live one does", () => {
  const reported = {
    role: "primary",
    state: "running",
    lease: { token: steadyCluster().first, remainingMs: 900 },
  } as const;
  assert.match(decide({ reported, silentMs: 700 }), promotedAtOnce);
  assert.match(decide({ reported, silentMs: 200 }), /waiting for a/);
});

test("nothing is awaited in quorum mode", () => {
  assert.match(decide({ cluster: quorumCluster(), lastCommit: "0/308" }), promotedAtOnce);
});

test("the time limit spans all attempts of one outage", () => {
  const cluster = steadyCluster();
  const clock = new OutageClock();
  const sinceAt = (atMs: number) => {
    clock.note(cluster.state, atMs);
    return clock.sinceMs;
  };
  assert.equal(sinceAt(1), null);
  cluster.begin();
  assert.equal(sinceAt(2), 2);
  cluster.promote(1, cluster.first);
  cluster.grant();
  cluster.begin();
  assert.equal(sinceAt(3), 2);
  cluster.promote(1, cluster.first);
  cluster.grant();
  cluster.opened(3, "0/300");
  cluster.begin();
  assert.equal(sinceAt(4), 4, "an opening that this node did not see still ends the outage");
});

test("the search for commits starts at the best replay position of a standby with the primary's marker", () => {
  const { state, first: token } = steadyCluster();
  const from = (b: Partial<Gossip>, c: Partial<Gossip>) => {
    const reported = [b, c].map((one, i) => [i + 2, { receivedAtMs: 0, gossip: gossip(i + 2, one) }] as const);
    return unreplicatedFrom({ state, gossip: new Map(reported) }, 1, token);
  };
  assert.deepEqual(from({ token, replayLsn: "0/A00", receiveLsn: "0/2000" }, { token }), { timeline: 2, lsn: "0/A00" });
  assert.deepEqual(from({ token, replayLsn: "0/A00", timeline: 3 }, { token }), { timeline: 2, lsn: "0/200" });
  assert.equal(from({}, {}), null);
  const rejecting = { token, role: "stopped" } as const;
  assert.deepEqual(from(rejecting, { ...rejecting, replayLsn: null }), { timeline: 2, lsn: "0/200" });
});

test("doctor warns of a crash_recovery_timeout that is too short to save anything", () => {
  const { state } = steadyCluster();
  assert.match(checkCrashWait(state, 1, 30)[0]?.problem ?? "", /30 ms is too short/);
  for (const timeoutMs of [0, 30_000]) assert.deepEqual(checkCrashWait(state, 1, timeoutMs), []);
  assert.deepEqual(checkCrashWait(quorumCluster().state, 1, 30), []);
});

test("doctor warns that nodes without a secret or certificates cannot hand over WAL", () => {
  assert.match(checkCrashWait(steadyCluster().state, 1, 30_000, false)[0]?.problem ?? "", /cannot hand its last WAL/);
  assert.deepEqual(checkCrashWait(quorumCluster().state, 1, 30_000, false), []);
});

test("a standby that has the shutdown checkpoint is promoted before the last commit is known", () => {
  const cluster = steadyCluster();
  release(cluster, "0/300");
  assert.match(decide({ cluster }), promotedAtOnce);
});

test("a primary that has reported its position is ranked instead of awaited", () => {
  assert.match(decide({ ownLsn: "0/280" }), promotedAtOnce);
});

test("a primary that is being rewound or re-cloned is not awaited", () => {
  assert.match(decide({ reported: { state: "rejoining" } }), /^Promoting node b\b.*which cannot be promoted again/);
});

test("a primary that was removed is not awaited", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const standbys = { 2: position({ token: cluster.first }), 3: position({ token: cluster.first }) };
  const change = { selfId: 2, gossip: heard({ 1: { role: "stopped", crashWaitMs: 30_000 } }) };
  assert.match(elect(cluster, standbys, change), /waiting for a to recover/);
  cluster.apply({ type: "removeMember", id: 1 });
  assert.equal(elect(cluster, standbys, change), "promote 2");
});

test("a recovering primary counts as lost after a full lease of silence", () => {
  const reported = { role: "standby", state: "starting" } as const;
  assert.match(decide({ reported, silentMs: 1000 }), /waiting for a/);
  assert.match(decide({ reported, silentMs: 1001 }), promotedAtOnce);
});

test("the time limit also starts in a cluster that has never had a primary", () => {
  const clock = new OutageClock();
  clock.note(newCluster().state, 7);
  assert.equal(clock.sinceMs, 7);
});

test("the search for commits starts only from the position of a standby that could succeed the primary", () => {
  const cluster = steadyCluster();
  const token = cluster.first;
  const startWith = (id: number, change: Partial<Gossip> = {}) => {
    const reported = heard({ 2: { token }, [id]: { token, replayLsn: "0/A00", ...change } });
    return unreplicatedFrom({ state: cluster.state, gossip: reported }, 1, token)?.lsn;
  };
  assert.equal(startWith(3), "0/A00");
  assert.equal(startWith(1), "0/200", "the primary's own crash recovery");
  assert.equal(startWith(3, { role: "promoting" }), "0/200");
  assert.equal(startWith(3, { role: "stopped", replayLsn: null }), "0/200");
  retag(cluster, 3, { nofailover: true });
  assert.equal(startWith(3), "0/200");
});

test("doctor ignores crash_recovery_timeout on a node that is never promoted", () => {
  const cluster = steadyCluster();
  retag(cluster, 2, { nofailover: true });
  assert.deepEqual(checkCrashWait(cluster.state, 2, 30), []);
});

test("an operator's failover waits for the commits on failed storage, and says how to give them up", () => {
  const failed = { reported: { crashWaitMs: 0 }, lastCommit: "0/400" };
  assert.match(decide(failed), /^Promoting node b.*whose storage has failed/);
  assert.match(decide({ ...failed, isRequested: true, outageMs: 6000 }), /up to 30 s\. .*failover --allow-data-loss"$/);
  assert.match(decide({ ...failed, isRequested: true, outageMs: 31_000 }), /^Promoting node b.*within 30 s/);
});
