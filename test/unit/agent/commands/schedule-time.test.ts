import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTime } from "../../../../src/agent/commands/schedule-time.js";
import type { CommandError } from "../../../../src/agent/errors.js";

test("a scheduled time must exist and have a time zone", () => {
  assert.equal(parseTime("2030-01-01T04:00:00+01:00"), Date.UTC(2030, 0, 1, 3));
  assert.equal(parseTime("2030-01-01 04:00 Z"), Date.UTC(2030, 0, 1, 4));
  assert.equal(parseTime("2030-01-01T04:00-0130"), Date.UTC(2030, 0, 1, 5, 30));
  for (const text of [
    "2030-01-01 04:00:00 UTC",
    "2030-1-1 5:00+1",
    " 2030/01/01t04:00z",
    "2030-01-01 05:00:00,000000+01",
  ]) {
    assert.equal(parseTime(text), Date.UTC(2030, 0, 1, 4), text);
  }
  for (const [text, code] of [
    ["2030-01-01 04:00 CST", "bad-time"],
    ["2030-01-01 04:00 UTC+1", "bad-time"],
    ["01/02/2030 04:00Z", "bad-time"],
    ["", "bad-time"],
    ["soon", "bad-time"],
    ["2030-01-01", "bad-time"],
    ["2030-01-01T04:00", "no-zone"],
    ["2030-02-40T04:00Z", "bad-time"],
    ["2030-02-30T04:00Z", "bad-time"],
    [4711, "bad-time"],
  ] as const) {
    assert.throws(
      () => parseTime(text),
      (error: CommandError) => error.code === code,
      String(text),
    );
  }
});
