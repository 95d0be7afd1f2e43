import assert from "node:assert/strict";
import { test } from "node:test";
import { missingAfter } from "../../../../src/cli/client/wait-until.js";

test("a wait with a measure of progress ends only when that has not changed for the whole time", async (t) => {
  let nowMs = 0;
  t.mock.method(performance, "now", () => nowMs);
  const poll = () => {
    nowMs += 100;
    return `at ${nowMs}`;
  };
  assert.equal(await missingAfter(300, 0, poll, () => (nowMs > 1000 ? null : String(nowMs))), "at 1300");
});
