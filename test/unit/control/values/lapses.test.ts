import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLapses } from "../../../../src/control/values/lapses.js";

test("doctor warns of ten lapses within an hour, without blocking anything", () => {
  const [finding] = checkLapses({ count: 10, totalMs: 500, inLastHour: 10 });
  assert.deepEqual([finding?.check, finding?.level, finding?.blocks], ["lapses", "warning", []]);
});

test("doctor ignores occasional lapses, old ones, and a library that counts none", () => {
  assert.deepEqual(checkLapses({ count: 500, totalMs: 600_000, inLastHour: 9 }), []);
  assert.deepEqual(checkLapses(undefined), []);
});
