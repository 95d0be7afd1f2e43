import assert from "node:assert/strict";
import { test } from "node:test";
import { displacedName } from "../../../../src/agent/retention/slot-copier.js";
import { catalogGuard, type LocalSlot } from "../../../../src/control/retention/slot-rules.js";
import { refusal } from "../../../../src/control/state/outcome.js";
import { noSlots, type SlotState } from "../../../../src/control/state/retention.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import {
  blocker,
  history,
  largeSnapshot,
  logicalSlot,
  lsn,
  type Model,
  physicalSlot,
  recorded,
  removal,
  withSlot,
  withUncheckedSlot,
} from "./model.js";

/** From this version on, a logical slot on a standby can be a user's. */
const onVersion16 = ({ a, b, c }: Model) => {
  for (const node of [a, b, c]) node.listing = { decodesOnStandby: true };
};

const displaced = ({ cluster }: Model, name: string) => displacedName(name, cluster.state.slots ?? noSlots);

/** The primary records a state that only node c has the WAL for. */
async function recordAheadOfB(model: Model, slot: SlotState): Promise<void> {
  model.write();
  model.a.put(slot);
  for (const _round of [1, 2]) {
    model.replicate([model.c]);
    await model.a.round();
  }
}

test("a standby has no copy of a logical slot until it has replayed the restart position", async () => {
  const model = await withSlot();
  await recordAheadOfB(model, logicalSlot("cdc", 101));
  for (const _round of [1, 2]) {
    await model.b.round();
    assert.deepEqual(model.b.userSlots, []);
  }
  await model.synchronize();
  assert.equal(model.b.slots.get("cdc")?.restartLsn, lsn(101));
});

test("the copy of a physical slot goes no further than replay", async () => {
  const model = await withSlot();
  await recordAheadOfB(model, physicalSlot("barman", 101));
  await model.b.round();
  assert.equal(model.b.slots.get("barman")?.restartLsn, lsn(100));
});

test("the copy of a slot that reserves no WAL reserves none", async () => {
  const { b } = await withSlot(({ a }) => a.put(physicalSlot("barman", null)));
  assert.deepEqual([b.slots.get("barman")?.restartLsn, blocker(b)], [null, ""]);
});

test("an earlier copy stays until the new snapshot is replayed", async () => {
  const model = await withSlot();
  await recordAheadOfB(model, logicalSlot("cdc", 95, largeSnapshot));
  await model.b.round();
  assert.equal(model.b.slots.get("cdc")?.restartLsn, lsn(90));
  await model.synchronize();
  const copy = model.b.slots.get("cdc");
  assert.deepEqual([copy?.restartLsn, copy?.logical?.snapshot], [lsn(95), largeSnapshot]);
});

test("a standby gives up a slot's WAL at max_slot_wal_keep_size", async () => {
  const model = await withSlot();
  model.a.data = { ...model.a.data, position: 2 ** 21 };
  model.b.listing = { keepLimitMb: 1 };
  model.c.listing = { keepLimitMb: 2 };
  await model.synchronize();
  assert.deepEqual([...model.b.slots.keys()], [catalogGuard]);
  assert.deepEqual([...model.c.slots.keys()], [catalogGuard, "cdc", "pg_replica_wal"]);
  assert.match(blocker(model.b), /"cdc": the slot needs more WAL than max_slot_wal_keep_size allows/);
});

test("a standby drops a copy whose catalog rows it finds removed in the WAL", async () => {
  const { model } = await withUncheckedSlot();
  model.b.removedRows = [removal(5, 95)];
  for (const _round of [1, 2]) await model.synchronize();
  assert.deepEqual([model.b.userSlots, model.c.userSlots], [[], ["cdc"]]);
});

test("a copy that is in use is left to its consumer, and dropped afterwards if the original is gone", async () => {
  const model = await withSlot(onVersion16);
  const { a, b } = model;
  b.put(logicalSlot("cdc", 92), { isActive: true });
  a.put(logicalSlot("cdc", 95));
  await model.synchronize();
  assert.deepEqual([b.slots.get("cdc")?.catalogXmin, blocker(b)], [92, ""]);
  a.slots.delete("cdc");
  await model.synchronize();
  assert.deepEqual([[...b.slots.keys()], b.log.lines], [["cdc"], []]);
  b.put(logicalSlot("cdc", 92));
  await model.synchronize();
  assert.deepEqual(b.userSlots, []);
});

test("a restarted agent drops the copy of a dropped slot without a notice, and spares a user's later slot of that name", async () => {
  const model = await withSlot(onVersion16);
  model.b.restartAgent();
  model.a.slots.delete("cdc");
  for (const _round of [1, 2]) await model.synchronize();
  assert.deepEqual(model.b.userSlots, []);
  assert.doesNotMatch(history(model), /dropped/);
  model.b.put(logicalSlot("cdc", 100));
  await model.synchronize();
  assert.deepEqual(model.b.userSlots, ["cdc"]);
});

test("a former primary's original becomes a copy", async () => {
  const model = await withSlot(onVersion16);
  await model.promote(model.b);
  model.b.put(logicalSlot("cdc", 95));
  await model.synchronize();
  assert.equal(model.a.slots.get("cdc")?.catalogXmin, 95);
  model.b.slots.delete("cdc");
  await model.synchronize();
  assert.deepEqual(model.a.userSlots, []);
  assert.doesNotMatch(history(model), /dropped/);
});

for (const [what, position, isDeclared, expected] of [
  ["becomes a copy if it is declared", 50, true, 90],
  ["becomes a copy if it reserves no WAL", null, false, 90],
  ["is otherwise left alone", 50, false, 50],
] as const) {
  test(`a standby's physical slot with a recorded name ${what}`, async () => {
    const model = await withSlot(({ a, b, cluster }) => {
      a.put(physicalSlot("barman", 90));
      b.put(physicalSlot("barman", position));
      const slots = { barman: { type: "physical" } } as const;
      if (isDeclared) cluster.apply({ type: "configure", base: 0, document: { slots }, summary: "" });
    });
    await model.synchronize();
    assert.equal(model.b.slots.get("barman")?.restartLsn, lsn(expected));
  });
}

test("a standby's own logical slot is not replaced by the copy of a declared slot", async () => {
  const model = await withSlot((one) => {
    onVersion16(one);
    one.b.put(logicalSlot("cdc", 50));
    const slots = { cdc: { type: "logical", database: "app", plugin: "pgoutput" } } as const;
    one.cluster.apply({ type: "configure", base: 0, document: { slots }, summary: "" });
  });
  await model.synchronize();
  assert.equal(model.b.slots.get("cdc")?.catalogXmin, 50);
  assert.match(model.b.retention.findings[0]?.problem ?? "", /has its own slot of that name/);
});

test("a slot that a user creates on a standby while that cannot have the copy is not taken for the copy", async () => {
  const model = await withSlot((one) => {
    onVersion16(one);
    Object.assign(one.b, { listing: { ...one.b.listing, removedLsn: lsn(1_000_000) } });
  });
  assert.deepEqual(model.b.userSlots, []);
  onVersion16(model);
  model.b.put(logicalSlot("cdc", 50));
  await model.synchronize();
  assert.equal(model.b.slots.get("cdc")?.catalogXmin, 50);
  assert.match(model.b.retention.findings[0]?.problem ?? "", /has its own slot of that name/);
});

test("a promotion does not overwrite a slot that a user created on the standby", async () => {
  const model = await withSlot((one) => {
    onVersion16(one);
    one.b.put(logicalSlot("cdc", 50));
  });
  const name = displaced(model, "cdc");
  await model.promote(model.b);
  assert.equal(model.b.slots.get(name)?.catalogXmin, 50);
});

for (const [what, copy] of [
  ["is missing", null],
  ["was invalidated", { isNative: true, isInvalid: true }],
  ["has a namesake without the failover option", {}],
] satisfies Array<[string, Partial<LocalSlot> | null]>) {
  test(`a failover slot that ${what} on a standby blocks a switchover, and a failover records only its loss`, async () => {
    const model = await withSlot((one) => {
      onVersion16(one);
      for (const node of [one.a, one.b, one.c]) node.put(logicalSlot("synced", 90), { isNative: true });
      for (const node of [one.a, one.c]) node.put(logicalSlot("native", 90), { isNative: true });
      if (copy !== null) one.b.put(logicalSlot("native", 90), copy);
    });
    assert.match(blocker(model.b), /"native": PostgreSQL has not synchronized/);
    assert.equal(blocker(model.c), "");
    await model.promote(model.b);
    const { native, lost, isChecked } = model.cluster.state.slots ?? {};
    assert.deepEqual([recorded(model), native, lost, isChecked], [["cdc"], ["synced"], ["native"], true]);
  });
}

test("a promotion removes only the slots that it loses from the record", async () => {
  const model = await withSlot(({ a }) => a.put(logicalSlot("recent", 98)));
  model.b.walStart = lsn(96);
  await model.promote(model.b);
  assert.deepEqual([model.b.userSlots, recorded(model)], [["recent"], ["recent"]]);
});

test("a promotion waits until the loss of a slot is recorded", async () => {
  const model = await withSlot(({ b }) => Object.assign(b, { walStart: lsn(96) }));
  model.submit = () => refusal("timeout", "the outcome is unknown");
  await assert.rejects(model.promote(model.b), /could not record the loss/);
});

test("a former primary keeps its originals, even if they have left the recorded WAL behind or are not recorded yet", async () => {
  const model = await withSlot(({ a }) => a.put(physicalSlot("barman", 90)));
  const { a } = model;
  a.put(logicalSlot("cdc", 98));
  a.put(physicalSlot("barman", 98), { catalogXmin: 98 });
  a.put(logicalSlot("young", 98));
  a.walStart = lsn(96);
  const before = new Map(a.slots);
  await model.promote(a);
  assert.deepEqual(a.slots, before);
});

for (const [what, chosen, slot, isNative, isChecked] of [
  ["a former primary's unrecorded logical slot", "a", logicalSlot("young", 95), false, false],
  ["a recorded slot", "a", logicalSlot("cdc", 95), false, true],
  ["a physical slot", "a", physicalSlot("young", 95), false, true],
  ["a failover slot", "a", logicalSlot("young", 95), true, true],
  ["a table synchronization slot", "a", logicalSlot("pg_1_sync_2_3", 95), false, true],
  ["a standby's stale copy", "b", logicalSlot("stale", 95), false, true],
] as const) {
  test(`${what} ${isChecked ? "leaves the record as it is" : "clears the checked mark"} at a promotion`, async () => {
    const model = await withSlot();
    const { isChecked: _mark, version = 0, ...rest } = model.cluster.state.slots ?? {};
    model[chosen].put(slot, { isNative });
    await model.promote(model[chosen]);
    const expected = isChecked ? { version, isChecked } : { version: version + 1 };
    assert.deepEqual(model.cluster.state.slots, { ...rest, ...expected });
  });
}

test("a promotion that loses nothing does not wait for an entry in a record that is not checked yet", async () => {
  const { model } = await withUncheckedSlot();
  model.a.put(logicalSlot("young", 95));
  model.submit = () => refusal("timeout", "the outcome is unknown");
  await assert.doesNotReject(model.promote(model.a));
});

test("the promotion of a former primary terminates the transactions that its library lists", async () => {
  const model = await withSlot();
  model.a.oldReaders = [4711];
  await model.promote(model.a);
  assert(model.a.hasEndedReaders);
  assert(model.a.log.has("warning: terminating the sessions with PID 4711"));
});

test("an ordinary promotion logs no warning", async () => {
  const model = await withSlot();
  await model.promote(model.b);
  assert.deepEqual(model.b.log.lines, []);
});

const timeout = () => new ServerError("SERVER_DEADLINE", "a session has not exited");

test("a failure to terminate sessions delays the promotion and keeps the slots", async () => {
  const model = await withSlot();
  const error = timeout();
  Object.assign(model.b, { oldReaders: [4711] }).access.endOldReaders = () => Promise.reject(error);
  await assert.rejects(model.promote(model.b), error);
  assert.deepEqual([model.b.userSlots, recorded(model)], [["cdc"], ["cdc"]]);
});

test("a former primary that cannot guard the catalog keeps its logical slots, but removes them from the record", async () => {
  const model = await withSlot(({ a }) => a.put(physicalSlot("barman", 90)));
  model.a.put(physicalSlot(catalogGuard, null));
  model.a.writeError = new ServerError("SERVER_STATEMENT", "the agent has no background workers");
  await model.promote(model.a);
  assert.deepEqual(
    [model.a.userSlots, recorded(model), model.cluster.state.slots?.lost],
    [["cdc", "barman"], ["barman"], []],
  );
});

test("a promotion records the loss of a slot whose name a user has taken on that standby, and keeps the user's slot", async () => {
  const model = await withSlot((model) => {
    onVersion16(model);
    model.b.put(logicalSlot("cdc", 99));
  });
  const name = displaced(model, "cdc");
  await model.promote(model.b);
  assert.match(history(model), /lost replication slot "cdc": this node has its own slot of that name/);
  assert.equal(model.b.slots.get(name)?.restartLsn, lsn(99));
});

/** A user has created the logical slot "cdc" on node b, and reads from it. */
function withNamesake(): Promise<Model> {
  return withSlot((model) => {
    onVersion16(model);
    model.b.put(logicalSlot("cdc", 99), { isActive: true });
  });
}

test("a promotion leaves no logical slot under the name of a lost one, and reports the new name", async () => {
  const model = await withNamesake();
  const name = displaced(model, "cdc");
  await model.promote(model.b);
  assert.deepEqual(model.b.userSlots, [name]);
  assert(history(model).includes(`renamed its own replication slot "cdc" (confirmed up to 0/63) to "${name}"`));
});

test("a promotion that is repeated after the renaming does not give the name to the carried slot", async () => {
  const model = await withNamesake();
  const [name, { submit }] = [displaced(model, "cdc"), model];
  model.submit = () => refusal("timeout", "the outcome is unknown");
  await assert.rejects(model.promote(model.b), /could not record the loss/);
  model.submit = submit;
  await model.promote(model.b);
  assert.deepEqual([model.b.userSlots, recorded(model)], [[name], []]);
});

test("a slot with a conflicting name is renamed even if it takes the last free slot", async () => {
  const model = await withNamesake();
  const name = displaced(model, "cdc");
  model.b.listing = { decodesOnStandby: true, capacity: model.b.slots.size + 2 };
  await model.promote(model.b);
  assert.deepEqual(model.b.userSlots, [name]);
});

test("a conflicting slot that cannot be renamed is dropped, and history has its position", async () => {
  const model = await withNamesake();
  model.b.writeError = new ServerError("SERVER_STATEMENT", "No space left");
  await model.promote(model.b);
  assert.deepEqual(model.b.userSlots, []);
  assert.match(history(model), /dropped its own replication slot "cdc" \(confirmed up to 0\/63\).*No space left/);
});

test("a promotion waits until the slot with the conflicting name is gone", async () => {
  const model = await withNamesake();
  model.b.access.evict = () => Promise.reject(timeout());
  await assert.rejects(model.promote(model.b), /has not exited/);
  assert.deepEqual(recorded(model), ["cdc"]);
});

test("a logical slot with a failover slot's name is renamed, but a physical one is not", async () => {
  const model = await withSlot((one) => {
    onVersion16(one);
    one.a.put(logicalSlot("native", 90), { isNative: true });
    one.a.put(physicalSlot("barman", 90));
    for (const slot of [logicalSlot("native", 99), physicalSlot("barman", 99)]) one.b.put(slot);
  });
  const name = displaced(model, "native");
  await model.promote(model.b);
  assert.deepEqual(model.b.userSlots, ["barman", "cdc", name]);
});

test("long names that begin alike get different valid names", () => {
  const native = ["a".repeat(63), `${"a".repeat(62)}b`];
  const names = native.map((name) => displacedName(name, { ...noSlots, version: 12345, native }));
  assert.deepEqual([new Set(names).size, names.map(({ length }) => length)], [2, [63, 63]]);
});

test("a synchronized failover slot whose WAL is gone blocks a switchover, and a failover drops it", async () => {
  const model = await withSlot((one) => {
    onVersion16(one);
    for (const node of [one.a, one.b]) node.put(logicalSlot("native", 50), { isNative: true });
    one.b.walStart = lsn(80);
  });
  assert.match(blocker(model.b), /"native": this node lacks WAL/);
  await model.promote(model.b);
  assert.deepEqual([model.b.userSlots, model.cluster.state.slots?.lost], [["cdc"], ["native"]]);
});

test("a copy that has lost its catalog rows is not replaced after replay has lagged behind the record", async () => {
  const model = await withSlot(onVersion16);
  model.b.put(logicalSlot("cdc", 90), { isInvalid: true, hasLostRows: true });
  await recordAheadOfB(model, { ...logicalSlot("cdc", 101), catalogXmin: 90 });
  await model.b.round();
  await model.synchronize();
  assert.match(blocker(model.b), /catalog rows that the slot needs have been removed/);
});
