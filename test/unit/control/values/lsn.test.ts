import assert from "node:assert/strict";
import { test } from "node:test";
import { laterLsn } from "../../../../src/control/values/lsn.js";

test("the later of two positions is chosen by value, not by spelling", () => {
  assert.equal(["0/9", "0/10", "0/A"].reduce(laterLsn), "0/10");
  assert.equal(laterLsn("1/0", "0/FFFFFFFF"), "1/0");
});
