import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogGuard, slotNamed, staleLimitMs } from "../../../../src/control/retention/slot-rules.js";
import { refusal } from "../../../../src/control/state/outcome.js";
import type { SlotState } from "../../../../src/control/state/retention.js";
import { formatToken } from "../../../../src/control/values/token.js";
import {
  history,
  largeSnapshot,
  logicalSlot,
  lsn,
  Model,
  type Node,
  physicalSlot,
  recorded,
  removal,
  withLogical,
  withSlot,
  withUncheckedSlot,
} from "./model.js";

const recordOf = ({ cluster }: Model, name = "cdc") => slotNamed(cluster.state.slots?.slots ?? [], name);
const guardOf = ({ slots }: Node) => slots.get(catalogGuard)?.catalogXmin;

test("nothing is committed while the slots do not change", async () => {
  const model = await withSlot();
  const { index } = model.cluster;
  await model.synchronize();
  assert.equal(model.cluster.index, index);
});

test("the catalog guard stays after a commit with an unknown outcome, and advances in the next round", async () => {
  const model = await withSlot();
  const { a, submit } = model;
  model.submit = (command) => {
    submit(command);
    return refusal("timeout", "the outcome is unknown");
  };
  a.put(logicalSlot("cdc", 95));
  await a.round();
  assert.deepEqual([recordOf(model)?.catalogXmin, guardOf(a)], [95, 90]);
  model.submit = submit;
  await a.round();
  assert.equal(guardOf(a), 95);
});

test("the entry that marks the record as checked also lets the catalog guard advance", async () => {
  const { model, allowMark } = await withUncheckedSlot();
  allowMark();
  model.a.put(logicalSlot("cdc", 95));
  await model.a.round();
  assert.deepEqual([model.cluster.state.slots?.isChecked, guardOf(model.a), model.a.log.lines], [true, 95, []]);
});

test("the record is not marked as checked while the primary cannot search its WAL", async () => {
  const { model, allowMark } = await withUncheckedSlot(({ a }) =>
    Object.assign(a, { removedRows: new Error("no pg_waldump") }),
  );
  allowMark();
  await model.a.round();
  assert.deepEqual([model.cluster.state.slots?.isChecked, recorded(model)], [undefined, ["cdc"]]);
});

test("failover slots and invalidated slots are neither copied nor dropped as damaged", async () => {
  const { model } = await withUncheckedSlot(({ a }) => {
    a.put(logicalSlot("native", 90), { isNative: true });
    a.put(logicalSlot("invalid", 90), { isInvalid: true });
    a.removedRows = [removal(5, 90)];
  });
  await model.a.round();
  const { native, lost } = model.cluster.state.slots ?? {};
  assert.deepEqual([model.a.userSlots, recorded(model), native, lost], [["native", "invalid"], [], ["native"], []]);
});

test("a logical slot is recorded with the oldest mapping file from its restart position on", async () => {
  const mappings = ["50", "5A", "60"].map((position) => `map-5-4eb-0_${position}-2e0-2e1`);
  const model = await withSlot(({ a }) => Object.assign(a, { mappings }).put(physicalSlot("barman", 90)));
  assert.deepEqual([recordOf(model)?.mapping, recordOf(model, "barman")?.mapping], [mappings[1], undefined]);
});

test("a slot that has not moved survives a second failover to a node that missed the first", async () => {
  const model = await withSlot();
  await model.promote(model.b);
  await model.b.round();
  await model.promote(model.c);
  assert.deepEqual(model.c.userSlots, ["cdc"]);
});

test("a new slot that cannot be recorded is a finding, and never appears in the history", async () => {
  const model = await withSlot();
  model.a.put(logicalSlot("young", 101));
  await model.a.round();
  assert.deepEqual(recorded(model), ["cdc"]);
  model.clock.nowMs = staleLimitMs + 1;
  model.a.put(logicalSlot("cdc", 95));
  await model.a.round();
  assert.match(model.a.retention.findings[0]?.problem ?? "", /"young" would not survive .* not replicated yet/);
  assert.doesNotMatch(history(model), /young/);
});

test("a slot that was created again for another database or plugin does not keep its predecessor's record", async () => {
  for (const change of [{ database: 6 }, { plugin: "wal2json" }]) {
    const model = await withSlot();
    model.a.put(withLogical(logicalSlot("cdc", 101), change));
    await model.a.round();
    assert.deepEqual(recorded(model), [], JSON.stringify(change));
  }
});

test("an unrecordable slot is given up after ten minutes if its restart position or its horizon has moved", async () => {
  for (const change of [{ restartLsn: lsn(95) }, { catalogXmin: 95 }]) {
    const model = await withSlot();
    model.a.put(withLogical(logicalSlot("cdc", 90), { confirmedLsn: lsn(101) }), change);
    for (model.clock.nowMs of [0, staleLimitMs + 1]) await model.a.round();
    assert.deepEqual(recorded(model), [], JSON.stringify(change));
  }
});

/** One record with this snapshot uses up the budget of the next seconds. */
/** Their snapshots stay in the record, and exceed the budget of a burst. */
const costly = Array.from({ length: 40 }, (_, n) => logicalSlot(`other${n}`, 99, "ab".repeat(500)));

for (const [what, slots, mappings, isRecorded] of [
  ["a new position waits, and so does the catalog guard", [], [], false],
  ["a new slot is recorded at once", [physicalSlot("other", 90)], [], true],
  ["a slot that begins to reserve WAL is recorded at once", [physicalSlot("barman", 90)], [], true],
  ["a slot's first mapping file is recorded at once", [], ["map-5-4eb-0_60-2e0-2e1"], true],
] satisfies Array<[string, SlotState[], string[], boolean]>) {
  test(`when the budget is used up, ${what}`, async () => {
    const model = await withSlot(({ a }) => {
      a.listing = { capacity: 64 };
      for (const slot of [...costly, physicalSlot("barman", null)]) a.put(slot);
    });
    for (const slot of [logicalSlot("cdc", 95), ...slots]) model.a.put(slot);
    model.a.mappings = mappings;
    await model.a.round();
    const expected = isRecorded ? 95 : 90;
    assert.deepEqual([recordOf(model)?.catalogXmin, guardOf(model.a)], [expected, expected]);
  });
}

const withLargeSnapshot = ({ a }: Model) => a.put(logicalSlot("cdc", 90, largeSnapshot));

test("a round waits briefly for the standbys only after it has written a snapshot to the WAL", async () => {
  const model = await withSlot((one) => {
    withLargeSnapshot(one);
    one.clock.after(50, () => one.replicate());
  });
  assert.equal(recordOf(model)?.logical?.snapshotAt?.endLsn, lsn(101));
  const { nowMs } = model.clock;
  await model.a.round();
  assert.equal(model.clock.nowMs, nowMs);
});

test("a restarted agent does not write a recorded snapshot again", async () => {
  const model = await withSlot(withLargeSnapshot);
  await model.synchronize();
  model.a.restartAgent();
  await model.a.round();
  assert.equal(model.loggedSnapshots.size, 1);
});

test("a snapshot that is not recorded yet is written once under each promotion", async () => {
  const model = await withSlot(withLargeSnapshot);
  model.a.listing = { replicatedLsn: null };
  await model.a.round();
  assert.equal(model.loggedSnapshots.size, 1);
  await model.promote(model.a);
  await model.a.round();
  assert.equal(model.loggedSnapshots.size, 2);
});

test("a snapshot in an older record is moved to the WAL once, and belongs to the current history", async () => {
  const model = await withSlot();
  const { state } = model.cluster;
  const record = state.slots ?? assert.fail();
  const slots = record.slots.map((slot) => ({ ...slot, ...logicalSlot("cdc", 90, largeSnapshot) }));
  model.cluster.state = { ...state, slots: { ...record, slots } };
  await model.promote(model.b);
  for (const _round of [1, 2, 3]) await model.b.round();
  await model.synchronize();
  assert.equal(model.loggedSnapshots.size, 1);
  const { token, logical } = recordOf(model) ?? {};
  assert.deepEqual([token, logical?.snapshot], [formatToken(model.b.data.marker), ""]);
});

test("a large snapshot goes to the WAL before the primary has applied the first record", async () => {
  const model = new Model();
  const { state } = model.cluster;
  model.a.restartAgent({ state: () => state });
  withLargeSnapshot(model);
  await model.a.round();
  assert.equal(model.loggedSnapshots.size, 1);
});

test("a large snapshot goes to the WAL after a former primary has cleared the checked mark", async () => {
  const model = await withSlot();
  model.a.put(logicalSlot("young", 95, largeSnapshot));
  await model.promote(model.a);
  await model.a.round();
  assert.equal(model.loggedSnapshots.size, 1);
});
