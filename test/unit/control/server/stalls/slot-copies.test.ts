import assert from "node:assert/strict";
import { test } from "node:test";
import type { LocalSlot } from "../../../../../src/control/retention/slot-rules.js";
import { SlotCopiesWatch, type SlotsSample } from "../../../../../src/control/server/stalls/slot-copies.js";
import { everySecond, firstAt, lsnAt } from "./samples.js";

function slot(confirmedLsn: string, change: Partial<LocalSlot> = {}): LocalSlot {
  const logical = { database: 5, plugin: "pgoutput", confirmedLsn, snapshot: "" };
  return { name: "cdc", restartLsn: "0/100", catalogXmin: 9, logical, isActive: false, isInvalid: false, ...change };
}

function run(recorded: LocalSlot, changeAt: (nowMs: number) => Partial<SlotsSample>) {
  const watch = new SlotCopiesWatch();
  return everySecond(200, (nowMs) =>
    watch.observe({ inRecovery: true, lsn: "9/0", slots: [], ...changeAt(nowMs) }, [recorded], nowMs),
  );
}

test("a copy that stays behind the record is reported after 40 s, and blocks nothing", () => {
  const findings = run(slot("5/0"), () => ({ slots: [slot("0/200")] }));
  assert.equal(firstAt(findings), 40);
  assert.match(findings[40]?.problem ?? "", /not advanced its copy of replication slot "cdc"/);
  assert.deepEqual(findings[40]?.blocks, []);
});

test("a physical copy is compared by its restart position", () => {
  const physical = (restartLsn: string) => ({
    name: "p",
    restartLsn,
    catalogXmin: 0,
    isActive: false,
    isInvalid: false,
  });
  assert.equal(firstAt(run(physical("5/0"), () => ({ slots: [physical("4/0")] }))), 40);
});

test("a record that stays behind the primary's slot is reported after two minutes", () => {
  const findings = run(slot("0/200"), (nowMs) => ({
    inRecovery: false,
    slots: [slot(lsnAt(nowMs), { isActive: true })],
  }));
  assert.equal(firstAt(findings), 120);
  assert.match(findings[120]?.problem ?? "", /not recorded the position of replication slot "cdc"/);
});

for (const [what, changeAt] of [
  ["an idle slot's copy", () => ({ slots: [slot("5/0")] })],
  ["an idle slot on the primary", () => ({ inRecovery: false, slots: [slot("5/0")] })],
  ["a copy that trails but advances", (nowMs) => ({ slots: [slot(lsnAt(nowMs))] })],
  ["a copy that waits for delayed replay", () => ({ lsn: "0/80", slots: [slot("0/200")] })],
  ["a copy that a consumer is reading", () => ({ slots: [slot("0/200", { isActive: true })] })],
  ["an invalidated copy", () => ({ slots: [slot("0/200", { isInvalid: true })] })],
  ["a copy that was given up", () => ({})],
] satisfies Array<[string, (nowMs: number) => Partial<SlotsSample>]>) {
  test(`${what} is not reported as stalled`, () => assert.equal(firstAt(run(slot("5/0"), changeAt)), -1));
}

test("a standby that cannot list its slots for 40 s in a row cannot be promoted", () => {
  const watch = new SlotCopiesWatch();
  const findings = everySecond(80, (nowMs) =>
    nowMs === 30_000 ? watch.observe(null, [], nowMs) : watch.observeFailure(nowMs),
  );
  assert.equal(firstAt(findings), 71);
  assert.deepEqual(findings[71]?.blocks, ["promotion"]);
});
