import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import {
  isPrimaryHealthy,
  isPrimaryStranded,
  type PrimaryHealthOptions,
} from "../../../../src/agent/api/primary-health.js";
import type { Phase } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import { gossip } from "../../control/fixtures.js";
import { SteppedClock } from "../stepped-clock.js";

const token: Token = { term: 2, index: 7 };

/** Node 1 asks, node 2 is the primary. */
function cluster(alive: boolean, leaseMs: number) {
  const heard = new Map([[2, { receivedAtMs: 0, gossip: gossip(2, { lease: null }) }]]);
  const state = { phase: { kind: "steady" } as Phase, lastGranted: { token, holder: 2 } };
  const options: PrimaryHealthOptions = {
    clock: systemClock,
    selfId: 1,
    leaseMs: () => leaseMs,
    driver: { state },
    lease: { live: false },
    gossipTable: { gossip: heard, isAlive: () => alive },
  };
  const says = (remainingMs: number) =>
    heard.set(2, { receivedAtMs: 1, gossip: gossip(2, { lease: { token, remainingMs } }) });
  return { options, state, says };
}

test("stale gossip does not make a new primary appear unhealthy", async () => {
  const { options, says } = cluster(true, 60_000);
  const answer = isPrimaryHealthy(options);
  says(1000);
  assert.equal(await answer, true);
});

test("a primary is unhealthy if it is dead or has had no lease for a lease period", async () => {
  assert.equal(await isPrimaryHealthy(cluster(false, 60_000).options), false);
  assert.equal(await isPrimaryHealthy(cluster(true, 50).options), false);
});

test("a failover that begins during the command is not awaited", async () => {
  const { options, state } = cluster(true, 60_000);
  const answer = isPrimaryHealthy(options);
  state.phase = { kind: "promoted", holder: 3 };
  assert.equal(await answer, false);
});

test("a primary is stranded when its standbys do not stream for a lease, not while they are about to", async () => {
  let polls = 0;
  assert.equal(await isPrimaryStranded(systemClock, () => ++polls < 3, 60_000), false);
  assert.equal(await isPrimaryStranded(systemClock, () => true, 50), true);
});

test("an unresponsive primary is not healthy, although it keeps its lease", async () => {
  const { options } = cluster(true, 50);
  const reported = gossip(2, { lease: { token, remainingMs: 50 }, unresponsive: true });
  const gossipTable = { ...options.gossipTable, gossip: new Map([[2, { receivedAtMs: 0, gossip: reported }]]) };
  assert.equal(await isPrimaryHealthy({ ...options, gossipTable }), false);
});

/** Returns the answer, and how long it took. */
async function timed(options: PrimaryHealthOptions): Promise<[isHealthy: boolean, waitedMs: number]> {
  const clock = new SteppedClock();
  return [await clock.finish(isPrimaryHealthy({ ...options, clock })), clock.nowMs];
}

test("a live primary has one lease period, and at most 10 s, to report its lease", async () => {
  assert.deepEqual(await timed(cluster(true, 1000).options), [false, 1000]);
  assert.deepEqual(await timed(cluster(true, 60_000).options), [false, 10_000]);
});

test("a silent primary is unhealthy at once, although it last reported a lease", async () => {
  const { options, says } = cluster(false, 1000);
  says(1000);
  assert.deepEqual(await timed(options), [false, 0]);
});

test("the primary judges itself by its lease, not by its gossip", async () => {
  const { options, says } = cluster(true, 1000);
  assert.deepEqual(await timed({ ...options, selfId: 2, lease: { live: true } }), [true, 0]);
  says(1000);
  assert.deepEqual(await timed({ ...options, selfId: 2, lease: { live: false } }), [false, 1000]);
});

test("a standby cluster, which is steady but grants no lease, has no healthy primary", async () => {
  const driver = { state: { phase: { kind: "steady" } as Phase, lastGranted: null } };
  assert.deepEqual(await timed({ ...cluster(true, 1000).options, driver }), [false, 0]);
});
