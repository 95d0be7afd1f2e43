import assert from "node:assert/strict";
import { test } from "node:test";
import { checkRealTimeOrder } from "../../chaos/checks/real-time.js";
import type { Lapse } from "../../chaos/promise.js";

/** The commits of 2 and 3 were interrupted, and only 3 has survived. */
const writes = [
  { id: 1, ackedMs: 100 },
  { id: 4, ackedMs: 400 },
];
const check = (sentMs: number, value: number, lapses: Lapse[] = []) =>
  checkRealTimeOrder(writes, [{ server: "a", sentMs, answeredMs: sentMs + 5, value }], new Set([1, 3, 4]), lapses);

test("a read may return the last acknowledged number, or a later one that survives", () => {
  assert.deepEqual([check(50, 0), check(399, 1), check(200, 3), check(399, 4), check(500, 4)].flat(), []);
});

test("a read that misses an acknowledged number is stale", () => {
  assert.deepEqual(check(450, 3), [
    "a read on a returned 3, although 4 had been acknowledged 50 ms before it was sent",
  ]);
});

test("a read of a number that is gone at the end is reported", () => {
  assert.deepEqual(check(300, 2), ["a read on a returned 2, which was lost afterwards"]);
});

test("a period without quorum mode excuses the loss of what was read before, and a stale read only during it", () => {
  assert.deepEqual(check(300, 2, [{ fromMs: 460, toMs: 470 }]), []);
  assert.deepEqual(check(450, 1, [{ fromMs: 452, toMs: 470 }]), []);
  assert.match(check(450, 1, [{ fromMs: 460, toMs: 470 }]).join(), /although 4 had been acknowledged/);
  assert.equal(check(450, 1, [{ fromMs: 0, toMs: 10 }]).length, 1);
});
