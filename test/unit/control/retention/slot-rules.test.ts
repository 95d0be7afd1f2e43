import assert from "node:assert/strict";
import { test } from "node:test";
import {
  catalogGuard,
  isAhead,
  isRecordable,
  type LocalSlot,
  mappingLsn,
  matches,
  type Removal,
  stateOf,
  withRemoval,
} from "../../../../src/control/retention/slot-rules.js";
import type { LogicalState, SlotState } from "../../../../src/control/state/retention.js";

function slot(change: Partial<LocalSlot> = {}, logicalChange: Partial<LogicalState> = {}): LocalSlot {
  const logical = { database: 5, plugin: "pgoutput", confirmedLsn: "0/60", snapshot: "", ...logicalChange };
  return { name: "cdc", restartLsn: "0/50", catalogXmin: 90, logical, isActive: false, isInvalid: false, ...change };
}

const guardAt = (catalogXmin: number): LocalSlot => ({
  name: catalogGuard,
  restartLsn: null,
  catalogXmin,
  isActive: false,
  isInvalid: false,
});
const snapshotUpTo = (endLsn: string) => slot({}, { snapshotAt: { startLsn: "0/51", endLsn, bytes: 1, digest: "" } });

test("a removal of catalog rows is forgotten only if another one harms the same slots", () => {
  const known: Removal = { lsn: "0/50", database: 5, xid: 90 };
  for (const [change, kept] of [
    [{ lsn: "0/40", xid: 80 }, ["known"]],
    [{ lsn: "0/60", xid: 95 }, ["added"]],
    [{ lsn: "0/40", xid: 95 }, ["known", "added"]],
    [{ lsn: "0/60", xid: 80 }, ["known", "added"]],
    [{ database: 6 }, ["known", "added"]],
  ] as const) {
    const removals = { known, added: { ...known, ...change } };
    assert.deepEqual(
      withRemoval([known], removals.added),
      kept.map((name) => removals[name]),
      JSON.stringify(change),
    );
  }
});

test("only a mapping file's name has a position", () => {
  assert.deepEqual(["map-5-4eb-1_A0-2e0-2e1", "lost+found"].map(mappingLsn), ["1/A0", null]);
});

test("a physical slot's horizon is not carried", () => {
  const physical = { name: "barman", restartLsn: "0/50", catalogXmin: 90 };
  assert.deepEqual(stateOf(physical), { ...physical, catalogXmin: 0 });
});

test("a slot is in the wanted state if it has its positions and any snapshot that is wanted", () => {
  const present = slot({}, { snapshot: "ab" });
  for (const [what, wanted, expected] of [
    ["the same state", present, true],
    ["no snapshot", slot(), true],
    ["another snapshot", slot({}, { snapshot: "cd" }), false],
    ["another restart position", slot({ restartLsn: "0/51" }), false],
    ["another horizon", slot({ catalogXmin: 91 }), false],
    ["another confirmed position", slot({}, { confirmedLsn: "0/61" }), false],
  ] satisfies Array<[string, SlotState, boolean]>)
    assert.equal(matches(present, wanted), expected, what);
});

test("a sample is recorded only if the guard was lowered before the slot moved", () => {
  for (const [what, slots, expected] of [
    ["unchanged", [slot(), guardAt(90)], true],
    ["only confirmed further", [slot({}, { confirmedLsn: "0/70" }), guardAt(90)], true],
    ["dropped", [guardAt(90)], false],
    ["invalidated", [slot({ isInvalid: true }), guardAt(90)], false],
    ["restart position moved", [slot({ restartLsn: "0/51" }), guardAt(90)], false],
    ["horizon moved", [slot({ catalogXmin: 91 }), guardAt(90)], false],
    ["guard too new", [slot(), guardAt(91)], false],
    ["no guard", [slot()], false],
  ] satisfies Array<[string, LocalSlot[], boolean]>)
    assert.equal(isRecordable(slot(), { slots, replicatedLsn: "0/60" }), expected, what);
});

test("a standby needs the WAL up to both the confirmed position and the snapshot", () => {
  const marker = { term: 1, index: 5 };
  for (const [sample, lsn, isEnough] of [
    [snapshotUpTo("0/70"), "0/70", true],
    [snapshotUpTo("0/70"), "0/6F", false],
    [snapshotUpTo("0/55"), "0/60", true],
    [snapshotUpTo("0/55"), "0/5F", false],
  ] as const) {
    assert.equal(isRecordable(sample, { slots: [sample, guardAt(90)], replicatedLsn: lsn }), isEnough, lsn);
    assert.equal(isAhead({ ...sample, token: "1.5" }, marker, lsn), !isEnough, lsn);
  }
});

test("every logical slot is ahead of a standby that has replayed no marker", () => {
  assert.equal(isAhead({ ...slot(), token: "1.5" }, null, "0/100"), true);
});
