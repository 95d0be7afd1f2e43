import assert from "node:assert/strict";
import { test } from "node:test";
import { type ArchiverSample, ArchivingWatch } from "../../../../../src/control/server/stalls/archiving.js";
import { everySecond, firstAt } from "./samples.js";

type Change = Partial<ArchiverSample>;

const waiting: ArchiverSample = {
  mode: "on",
  inRecovery: false,
  method: "archive_command",
  archivedCount: "7",
  isFailing: false,
  isRunning: true,
  isHeld: false,
};

function run(changeAt: (nowMs: number) => Change | null) {
  const watch = new ArchivingWatch();
  return everySecond(200, (nowMs) => {
    const change = changeAt(nowMs);
    return watch.observe(change && { ...waiting, ...change }, nowMs);
  });
}

for (const [what, change, text] of [
  ["a failing command", { isFailing: true }, /archive_command fails/],
  ["a failing library", { isFailing: true, method: "archive_library" }, /archive_library fails/],
  ["a hanging command", {}, /archive_command does not finish/],
  ["a hanging command on PostgreSQL 13", { isRunning: null }, /archive_command does not finish/],
  ["a command that ends the archiver", { isRunning: false }, /the archiver exits/],
  ["an empty command", { method: null }, /archive_command is empty/],
  ["a timeline that is not chosen", { isHeld: true }, /not chosen/],
  ["a failure on a standby", { mode: "always", inRecovery: true, isFailing: true }, /fails.*archive_mode = always/],
] satisfies Array<[string, Change, RegExp]>) {
  test(`${what} is reported after 40 s, and blocks nothing`, () => {
    const findings = run(() => change);
    assert.equal(firstAt(findings), 40);
    assert.match(`${findings[40]?.problem} ${findings[40]?.fix}`, text);
    assert.deepEqual(findings[40]?.blocks, []);
  });
}

for (const [what, changeAt] of [
  ["an empty queue", () => null],
  [
    "a long queue that advances between failures",
    (nowMs) => ({ archivedCount: `${Math.floor(nowMs / 30_000)}`, isFailing: true }),
  ],
  ["an inherited file that is retried every minute", (nowMs) => (nowMs % 60_000 < 5000 ? { isFailing: true } : null)],
  ["a former primary's queue", () => ({ inRecovery: true })],
  ["a queue from before archiving was turned off", () => ({ mode: "off" })],
] satisfies Array<[string, (nowMs: number) => Change | null]>) {
  test(`${what} is not reported`, () => assert.equal(firstAt(run(changeAt)), -1));
}
