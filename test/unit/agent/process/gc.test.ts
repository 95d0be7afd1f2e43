import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { garbageCollector, lookAtHeapEveryMs, v8Heap, watchSlowdown } from "../../../../src/agent/process/gc.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";

for (const shrink of [false, true]) {
  test(`a collection ${shrink ? "with" : "without"} shrinking frees unreferenced objects`, async () => {
    const { collect } = v8Heap();
    const gone = new WeakRef({ held: "by nobody" });
    const kept = { held: "by this test" };
    const reference = new WeakRef(kept);
    // Made in this turn, they live to its end.
    await nextTurn();
    collect(shrink);
    assert.equal(gone.deref(), undefined);
    assert.equal(reference.deref(), kept);
  });
}

/** Returns the seconds at which a heap that grows by `bytesPerLook` is collected, in the first 400. */
function collections(bytesPerLook: number, changes: object = {}, shrinks = true, slowdown = 1.2): number[] {
  const state = { phase: { kind: "steady" }, handover: null, leaseMs: 3000, ...changes } as ControlState;
  const seconds: number[] = [];
  let nowMs = 0;
  let garbage = 0;
  const collect = (shrink: boolean) => {
    assert.equal(shrink, shrinks);
    seconds.push(nowMs / 1000);
    garbage = 0;
  };
  const look = garbageCollector(
    { oldBytes: () => 8e6 + garbage, collect },
    () => nowMs,
    () => state,
    () => slowdown,
  );
  while (nowMs < 400_000) {
    nowMs += lookAtHeapEveryMs;
    garbage += bytesPerLook;
    look();
  }
  return seconds;
}

test("garbage is collected after the start, then as it accumulates, but at most once a minute", () => {
  assert.deepEqual(collections(0), [20, 320]);
  assert.deepEqual(collections(40_000), [20, 160, 300]);
  assert.deepEqual(collections(1e6), [20, 80, 140, 200, 260, 320, 380]);
});

test("during a failover or switchover, or with a short lease, only the shorter collection runs, every five minutes", () => {
  for (const changes of [{ phase: { kind: "recruit" } }, { handover: {} }, { leaseMs: 1000 }]) {
    assert.deepEqual(collections(1e6, changes, false), [300]);
  }
});

test("on a busy machine, the agent shrinks only if its lease can spare the longer pause", () => {
  assert.deepEqual(collections(1e6, {}, false, 5), [300]);
  assert.equal(collections(1e6, { leaseMs: 10_000 }, true, 5)[0], 20);
});

test("the slowdown covers the time since the last look, and is 1 without statistics", () => {
  const lines = ["100 900 7\n", "300 1000 9\n", "300 1000 9\n", "0 0 0\n"];
  const slowdown = watchSlowdown(() => lines.shift() ?? assert.fail("no such file"));
  assert.deepEqual(Array.from({ length: 5 }, slowdown), [10, 1.5, 1, 1, 1]);
});
