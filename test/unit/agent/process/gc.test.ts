import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { garbageCollector } from "../../../../src/agent/process/gc.js";

test("a collection frees unreferenced objects", async () => {
  const collect = garbageCollector();
  const gone = new WeakRef({ held: "by nobody" });
  const kept = { held: "by this test" };
  const reference = new WeakRef(kept);
  // Made in this turn, they live to its end.
  await nextTurn();
  collect();
  assert.equal(gone.deref(), undefined);
  assert.equal(reference.deref(), kept);
});
