import assert from "node:assert/strict";
import { test } from "node:test";
import type { LeaderInput } from "../../../../src/control/failover/decisions.js";
import { elect } from "../../../../src/control/failover/election/elect.js";
import { checkLagLimit, lagLimits } from "../../../../src/control/failover/lag.js";
import { ageOfMissing } from "../../../../src/control/peers/commit-history.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { Recruit } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import { gossip, leaderInput, position, quorumCluster, steadyCluster } from "../fixtures.js";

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

test("if the leader cannot tell the age of the missing commits, it allows one megabyte", () => {
  for (const seconds of [[[100, 100]], [[null, 100]]] as const) {
    assert.equal(afterLoss(seconds, 99, byAge), megabyte);
    assert.match(String(afterLoss(seconds, 98, byAge)), /may lack older commits/);
  }
});

test("a leader that lost touch with the primary long ago counts the WAL that the standbys know of", () => {
  const late = { ...byAge, outageSinceMs: 30_000 };
  assert.equal(afterLoss([[1, 50]], 1, late), 0);
  assert.match(String(afterLoss([[1, 50]], 1, late, { lastPrimaryLsn: lsn(60 * megabyte) })), /may lack older commits/);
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
