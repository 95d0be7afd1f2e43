import assert from "node:assert/strict";
import { test } from "node:test";
import type { LeaderInput } from "../../../../src/control/failover/decisions.js";
import { elect } from "../../../../src/control/failover/election/elect.js";
import { checkLagLimit, lagLimits } from "../../../../src/control/failover/lag.js";
import { sightingGossip } from "../../../../src/control/failover/sightings.js";
import { whyNotElected } from "../../../../src/control/failover/waits.js";
import { ageOfMissing } from "../../../../src/control/peers/commit-history.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { Recruit, Report } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import { beginSet, gossip, leaderInput, position, quorumCluster, steadyCluster } from "../fixtures.js";
import { grantTo } from "../leader-fixtures.js";

const megabyte = 1024 * 1024;
const lsn = (bytes: number) =>
  `${Math.floor(bytes / 2 ** 32).toString(16)}/${(bytes % 2 ** 32).toString(16)}`.toUpperCase();
const byAge = { maximumLagOnFailover: -1, maximumLagTimeMs: 10_000 };
const bySize = { maximumLagOnFailover: megabyte };

/** What node a says in each second: where its commits and its WAL end, in megabytes. */
type Reported = readonly [commits: number | null, written: number, more?: Partial<Gossip>];

function listen(token: Token, seconds: readonly Reported[]): Map<number, Heard> {
  const heard = new Map<number, Heard>();
  for (const [second, [commits, written, more]] of seconds.entries()) {
    const reported = gossip(1, {
      role: "primary",
      token,
      lease: { token, remainingMs: 1000 },
      writeLsn: lsn(written * megabyte),
      ...(commits !== null && { commitLsn: lsn(commits * megabyte) }),
      ...more,
    });
    heard.set(1, hear(reported, 1, heard, second * 1000));
  }
  return heard;
}

const repeat = (count: number, reported: (second: number) => Reported) =>
  Array.from({ length: count }, (_, at) => reported(at));
/** 100 MB per second, from 100 MB on. */
const busy = (count: number) => repeat(count, (second) => [100 * (second + 1), 100 * (second + 1)]);

/** Node a is lost after these seconds, and both standbys are at `megabytes`. */
function afterLoss(seconds: readonly Reported[], megabytes: number, change: Partial<LeaderInput>, more = {}) {
  const cluster = steadyCluster();
  cluster.begin();
  const report = position({ token: cluster.first, lsn: lsn(megabytes * megabyte), ...more });
  const outageSinceMs = seconds.length * 1000 + 3000;
  const input = leaderInput(cluster.state, {
    selfId: 2,
    now: outageSinceMs + 60_000,
    outageSinceMs,
    firstReportMs: 0,
    gossip: listen(cluster.first, seconds),
    reports: new Map([2, 3].map((id) => [id, report])),
    ...change,
  });
  const election = elect(input, cluster.state.phase as Recruit);
  return election.ready ? election.loss?.bytes : election.why;
}

test("F30: WAL after the primary's last commit is neither lag nor loss", () => {
  const indexBuild = repeat(30, (second) => [1, 1 + 100 * second]);
  for (const limits of [bySize, byAge, { maximumLagOnFailover: 0, maximumLagTimeMs: 0 }])
    assert.equal(afterLoss(indexBuild, 1, limits, { lastPrimaryLsn: lsn(4000 * megabyte) }), 0);
});

test("a commit that the primary has not written yet counts as lag", () => {
  assert.match(String(afterLoss([[3, 1]], 1, bySize)), /2097152 bytes behind the old primary's last known commit/);
});

test("all WAL counts as lag if the primary's release does not report commits", () => {
  assert.match(String(afterLoss([[null, 3]], 1, bySize)), /2097152 bytes behind the old primary's last known position/);
});

test("a standby is promoted at any write rate if the commits that it lacks are recent", () => {
  assert.equal(afterLoss(busy(60), 5100, byAge), 900 * megabyte);
  assert.match(
    String(afterLoss(busy(60), 4900, byAge)),
    /b, lacks commits .* last 10.0 s, .*lag_time_on_failover \(10 s\)/,
  );
});

test("the age of a missing commit starts at that commit, not at the one before it", () => {
  const idle = repeat(100, () => [1, 1]);
  assert.equal(afterLoss([...idle, [50, 50]], 1, byAge), 49 * megabyte);
  assert.match(String(afterLoss([...idle, ...repeat(12, () => [2, 2])], 1, byAge)), /last 11.0 s/);
});

test("missing commits do not age while the primary is fenced or hung", () => {
  for (const more of [{ lease: null }, { unresponsive: true }])
    assert.equal(afterLoss([...busy(5), ...repeat(30, () => [500, 500, more])], 400, byAge), 100 * megabyte);
  const slow = repeat(30, (second) => [500, 501 + second, { unresponsive: true }]);
  assert.match(String(afterLoss([...busy(5), ...slow], 400, byAge)), /lacks commits/);
});

test("a limit by size and a limit by age both apply", () => {
  const both = { ...byAge, ...bySize };
  assert.match(String(afterLoss(busy(60), 5900, both)), /maximum_lag_on_failover/);
  assert.match(String(afterLoss([[1, 1], ...repeat(12, () => [2, 2])], 1, both)), /maximum_lag_time_on_failover/);
});

test("a standby that lacks commits of unknown age is not promoted, however few they are", () => {
  assert.match(
    String(afterLoss([[100, 100]], 99.5, byAge)),
    /may lack older commits .* waiting for a, the last primary/,
  );
  assert.equal(afterLoss([[100, 100]], 100, byAge), 0);
});

test("the first commits of a primary that was seen being promoted are no older than that", () => {
  const promotion: Reported = [null, 0, { role: "promoting", lease: null }];
  assert.equal(afterLoss([promotion, [100, 100]], 99, byAge), megabyte);
  assert.match(String(afterLoss([promotion, [100, 100]], 1 / megabyte, byAge)), /may lack older commits/);
});

const forgotten = /may be far behind, because no node remembers the last commits; waiting for a, the last primary/;

test("if no agent has heard the last primary, a standby is promoted only if the limits are off", () => {
  for (const limits of [byAge, bySize]) assert.match(String(afterLoss([], 1, limits)), forgotten);
  assert.equal(afterLoss([], 1, { maximumLagOnFailover: -1, maximumLagTimeMs: -1 }), null);
});

test("the wait at the lag limit names the command that ends it, and removing the last primary ends it too", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const reports = new Map([2, 3].map((id) => [id, position({ token: cluster.first })]));
  const why = (change: Partial<Recruit> = {}) => {
    const input = leaderInput(cluster.state, { ...byAge, selfId: 2, outageSinceMs: 0, firstReportMs: 0, reports });
    return whyNotElected(input, { ...(cluster.state.phase as Recruit), ...change });
  };
  assert.match(String(why()), /the last primary\. To go on .* run "pg_replica failover --allow-data-loss"$/);
  assert.equal(why({ allowDataLoss: true }), null);
  cluster.apply({ type: "removeMember", id: 1 });
  assert.equal(why(), null);
});

/** What node c gossips if it has heard these seconds, and sees the failover begin `silentMs` later. */
function fromC(seconds: readonly Reported[], silentMs: number): [number, Heard] {
  const cluster = steadyCluster();
  cluster.begin();
  const outageSinceMs = seconds.length * 1000 + silentMs;
  const told = sightingGossip({ state: cluster.state, gossip: listen(cluster.first, seconds), outageSinceMs });
  return [3, { receivedAtMs: 0, gossip: gossip(3, told) }];
}

test("a leader that has just started judges by what another agent has heard", () => {
  const change = { ...byAge, gossip: new Map([fromC(busy(60), 7000)]) };
  assert.equal(afterLoss([], 5500, change), null);
  assert.match(String(afterLoss([], 4000, change)), /lacks commits/);
});

test("an agent that lost touch with the primary long before the failover proves nothing, unless a majority did", () => {
  const late = { ...byAge, outageSinceMs: 60_000 };
  assert.match(String(afterLoss(busy(5), 500, late)), forgotten);
  const both = (ofC: number) => new Map([...listen(steadyCluster().first, busy(5)), fromC(busy(ofC), 50_000)]);
  assert.equal(afterLoss(busy(5), 500, { ...late, gossip: both(5) }), 0);
  assert.match(String(afterLoss(busy(5), 500, { ...late, gossip: both(30) })), /lacks commits/);
});

test("after a promotion that never opened, the limit applies to the commits of the primary before it", () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  cluster.begin();
  const why = (megabytes: number) => {
    const report = position({ token: cluster.first, lsn: lsn(megabytes * megabyte) });
    const reports = new Map([1, 3].map((id) => [id, report]));
    const heard = { gossip: listen(cluster.first, busy(60)), outageSinceMs: 63_000, firstReportMs: 0 };
    const input = leaderInput(cluster.state, { ...byAge, ...heard, selfId: 3, reports });
    return whyNotElected(input, cluster.state.phase as Recruit);
  };
  assert.equal(why(5900), null);
  assert.match(String(why(100)), /lacks commits/);
});

test("if all agents restart after a promotion that never opened, the primary before it ends the wait", () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  cluster.begin();
  const why = (ofA: Report) => {
    const reports = new Map([
      [1, ofA],
      [3, position({ token: cluster.first })],
    ]);
    const input = leaderInput(cluster.state, { ...byAge, selfId: 3, outageSinceMs: 0, firstReportMs: 0, reports });
    return whyNotElected(input, cluster.state.phase as Recruit);
  };
  assert.match(String(why({ kind: "rejoining" })), forgotten);
  assert.equal(why(position({ token: cluster.first })), null);
});

test("the limit still applies while quorum mode waits for the standbys to catch up", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  const { first: token } = cluster;
  beginSet(cluster, [1, 2, 3], 1);
  cluster.begin();
  const why = (megabytes: number) => {
    const reports = new Map([2, 3].map((id) => [id, position({ token, lsn: lsn(megabytes * megabyte) })]));
    const heard = { gossip: listen(token, busy(60)), outageSinceMs: 63_000, firstReportMs: 0 };
    const input = leaderInput(cluster.state, { ...byAge, ...heard, selfId: 3, reports });
    return whyNotElected(input, cluster.state.phase as Recruit);
  };
  assert.equal(why(5900), null);
  assert.match(String(why(100)), /lacks commits/);
});

test("WAL of an earlier primary past the switch point does not stand in for missing commits", () => {
  assert.match(String(afterLoss([[3, 3]], 5, bySize, { token: null })), /3145472 bytes behind/);
});

test("a day of commits is kept as a few samples, which still bound each commit's age closely", () => {
  const seconds = 86_400;
  const history = listen({ term: 1, index: 1 }, busy(seconds)).get(1)?.commits;
  assert(history !== undefined && history.marks.length < 150, `${history?.marks.length} marks`);
  for (const age of [1, 10, 100, 1000, 10_000]) {
    const { leastMs, mostMs } = ageOfMissing(history, lsn(100 * (seconds - age - 1) * megabyte));
    assert(leastMs <= age * 1000 && mostMs >= age * 1000 && mostMs - leastMs <= Math.max(1000, age * 125), `${age} s`);
  }
});

test("the limits that are set apply, and otherwise the default age", () => {
  const unset = { maximumLagOnFailover: megabyte, hasDefaultLagSize: true };
  const limits = (config: Parameters<typeof lagLimits>[0]) => Object.values(lagLimits(config)).join(" ");
  assert.deepEqual(limits(unset), "-1 10000");
  assert.deepEqual(limits({ ...unset, hasDefaultLagSize: false }), "1048576 -1");
  assert.deepEqual(limits({ ...unset, maximumLagTimeMs: 5 }), "-1 5");
  assert.deepEqual(limits({ hasDefaultLagSize: false, maximumLagOnFailover: 7, maximumLagTimeMs: 5 }), "7 5");
  assert.deepEqual(limits({ hasDefaultLagSize: false, maximumLagOnFailover: -1 }), "-1 -1");
});

test("doctor warns of a size limit only if the primary has often committed that much in a second", () => {
  const warnings = (seconds: readonly Reported[], limit: number, cluster = steadyCluster()) =>
    checkLagLimit(
      { state: cluster.state, selfId: 1, gossip: listen(cluster.first, seconds) },
      { maximumLagOnFailover: limit },
    );
  assert.match(warnings(busy(12), megabyte)[0]?.fix ?? "", /maximum_lag_time_on_failover=10s/);
  const inBursts = repeat(20, (second) => [100 * (1 + (second >> 2)), 600]);
  assert.equal(warnings(inBursts, megabyte).length, 1);
  assert.deepEqual(warnings(busy(5), megabyte), []);
  assert.deepEqual(warnings([...busy(12), ...repeat(60, () => [1200, 1200])], megabyte), []);
  for (const limit of [-1, 0, 200 * megabyte]) assert.deepEqual(warnings(busy(12), limit), []);
  assert.deepEqual(warnings(busy(12), megabyte, quorumCluster()), []);
});
