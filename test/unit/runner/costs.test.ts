import assert from "node:assert/strict";
import { test } from "node:test";
import { describeCostliest } from "../../runner/costs.js";

test("the summary lists the busiest and the longest files, and the sum of all", () => {
  const costs = new Map([
    ["cheap", { wall: 1, cpu: 1, setUp: 0 }],
    ["long", { wall: 90, cpu: 2, setUp: 4 }],
    ["busy", { wall: 20, cpu: 30, setUp: 3 }],
  ]);
  assert.deepEqual(describeCostliest(costs, 1), [
    "  20 s wall   30 s CPU    3 s set-up  busy",
    "  90 s wall    2 s CPU    4 s set-up  long",
    " 111 s wall   33 s CPU    7 s set-up  all 3 files",
  ]);
});
