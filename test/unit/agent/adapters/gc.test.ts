import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { garbageCollector, heapCheckIntervalMs, v8Heap } from "../../../../src/agent/adapters/gc.js";

test("a collection frees unreferenced objects", async () => {
  const { collect } = v8Heap();
  const gone = new WeakRef({ held: "by nobody" });
  const kept = { held: "by this test" };
  const reference = new WeakRef(kept);
  // Made in this turn, they live to its end.
  await nextTurn();
  collect();
  assert.equal(gone.deref(), undefined);
  assert.equal(reference.deref(), kept);
});

/** Returns the seconds at which a heap that grows by `bytesPerPoll` is collected, in the first 400. */
function collections(bytesPerPoll: number): number[] {
  const seconds: number[] = [];
  let nowMs = 0;
  let garbage = 0;
  const collect = () => {
    seconds.push(nowMs / 1000);
    garbage = 0;
  };
  const check = garbageCollector({ oldBytes: () => 8e6 + garbage, collect }, () => nowMs);
  while (nowMs < 400_000) {
    nowMs += heapCheckIntervalMs;
    garbage += bytesPerPoll;
    check();
  }
  return seconds;
}

test("garbage is collected after the start, then as it accumulates, but at most once a minute", () => {
  assert.deepEqual(collections(0), [20, 320]);
  assert.deepEqual(collections(40_000), [20, 160, 300]);
  assert.deepEqual(collections(1e6), [20, 80, 140, 200, 260, 320, 380]);
});
