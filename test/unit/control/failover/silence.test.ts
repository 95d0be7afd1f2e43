import assert from "node:assert/strict";
import { test } from "node:test";
import { failoverDelayOf, SilenceClock } from "../../../../src/control/failover/silence.js";
import { steadyCluster } from "../fixtures.js";
import { heard } from "../leader-fixtures.js";

/** A leader that was elected at time 0 and ticks every 100 ms. The lease ends at 3 s. */
function newLeader() {
  const clock = new SilenceClock();
  const reading = { now: 0, leaseMs: 3000, leaseEndMs: 3000, quorumContactMs: 0 };
  let silence = clock.measure(reading);
  const runUntil = (endMs: number, hasMajority = true) => {
    while (reading.now < endMs) {
      reading.now += 100;
      if (hasMajority) reading.quorumContactMs = reading.now;
      silence = clock.measure(reading);
    }
    return silence;
  };
  return { reading, runUntil };
}

test("silence counts from the end of the lease", () => {
  const { runUntil } = newLeader();
  assert.equal(runUntil(3000), null);
  assert.deepEqual(runUntil(4000), { observedMs: 1000, contactForMs: 4000 });
});

test("time in which the leader was paused does not count as silence", () => {
  const { reading, runUntil } = newLeader();
  runUntil(4000);
  reading.now = 8900;
  assert.deepEqual(runUntil(9500), { observedMs: 1500, contactForMs: 500 });
});

test("time without a majority does not count as silence", () => {
  const { runUntil } = newLeader();
  runUntil(4000);
  assert.deepEqual(runUntil(5900, false), { observedMs: 1000, contactForMs: 0 });
  assert.deepEqual(runUntil(6500), { observedMs: 1500, contactForMs: 500 });
});

test("a renewal starts the count again", () => {
  const { reading, runUntil } = newLeader();
  runUntil(6000);
  reading.leaseEndMs = 9000;
  assert.equal(runUntil(9000), null);
  assert.equal(runUntil(9200)?.observedMs, 200);
});

test("the failover delay is the primary's, or else the leader's own, or else the default", () => {
  const { state } = steadyCluster();
  assert.equal(failoverDelayOf(state, heard({ 1: { failoverDelayMs: 0 }, 2: { failoverDelayMs: 9 } }), 7), 0);
  assert.equal(failoverDelayOf(state, heard({ 1: {} }), 7), 7);
});
