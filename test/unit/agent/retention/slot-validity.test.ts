import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { parseLsn } from "../../../../src/control/values/lsn.js";
import {
  blocker,
  history,
  largeSnapshot,
  logicalSlot,
  Model,
  physicalSlot,
  recorded,
  removal,
  withSlot,
  withUncheckedSlot,
} from "./model.js";

/** Node b has been promoted with a slot that lags, and the record is not marked as checked. */
async function carriedUnchecked(prepare: (model: Model) => unknown) {
  const { model, allowMark } = await withUncheckedSlot();
  await model.promote(model.b);
  prepare(model);
  await model.synchronize();
  return { model, allowMark };
}

test("a transaction from before the copy blocks a switchover, and a failover ends it and keeps the slot", async () => {
  const model = await withSlot(({ b }) => Object.assign(b, { oldReaders: [4711] }));
  assert.match(blocker(model.b), /a transaction that began before it was copied .*PID 4711/);
  await model.promote(model.b);
  assert.deepEqual([model.b.hasEndedReaders, model.b.slots.has("cdc")], [true, true]);
});

test("a promotion without logical slots ends no session", async () => {
  const model = await withSlot(({ a }) => {
    a.put({ name: "cdc", restartLsn: "0/5A", catalogXmin: 0 });
  });
  await model.promote(model.b);
  assert.deepEqual([model.b.hasEndedReaders, model.b.slots.has("cdc")], [false, true]);
});

test("a copy that replay invalidated is not written again until the slot has passed its horizon", async () => {
  const model = await withSlot();
  for (const node of model.standbys) node.put(logicalSlot("cdc", 90), { isInvalid: true, hasLostRows: true });
  for (const _round of [1, 2]) await model.synchronize();
  assert.match(blocker(model.b), /catalog rows that the slot needs have been removed/);
  assert.equal(model.b.slots.get("cdc")?.isInvalid, true);
  model.a.put(logicalSlot("cdc", 95));
  await model.synchronize();
  assert.deepEqual([blocker(model.b), model.b.slots.get("cdc")?.isInvalid], ["", false]);
});

test("an existing copy is dropped if a mapping file that was replayed is missing", async () => {
  const model = await withSlot();
  for (const node of [model.a, model.c]) node.mappings = ["map-5-4eb-0_60-2e0-2e1"];
  await model.synchronize();
  assert.match(blocker(model.b), /pg_logical\/mappings/);
  assert.deepEqual([model.b.slots.has("cdc"), model.c.slots.has("cdc")], [false, true]);
});

test("a mapping file that replay has yet to create does not prevent a copy", async () => {
  const { b } = await withSlot(({ a }) => Object.assign(a, { mappings: ["map-5-4eb-0_70-2e0-2e1"] }));
  assert.deepEqual([b.userSlots, blocker(b)], [["cdc"], ""]);
});

test("an old transaction does not block a switchover because of a physical slot", async () => {
  const { b } = await withSlot(({ a, b }) => {
    a.put(physicalSlot("cdc", 90));
    b.oldReaders = [4711];
  });
  assert.deepEqual([b.userSlots, blocker(b)], [["cdc"], ""]);
});

test("a former primary whose disk was restored offers the recorded state, and has a dropped slot checked", async () => {
  const model = await withSlot();
  model.a.put(logicalSlot("cdc", 50));
  model.a.put(logicalSlot("dropped", 50));
  model.a.removedRows = [removal(5, 89)];
  await model.promote(model.a);
  assert.equal(model.a.slots.get("cdc")?.catalogXmin, 90);
  await model.synchronize();
  assert.deepEqual([recorded(model), model.a.slots.has("dropped")], [["cdc"], false]);
});

for (const [catalog, database] of [
  ["its database's", 5],
  ["shared", 0],
] as const) {
  test(`an unchecked slot is dropped everywhere if the WAL removes ${catalog} catalog rows that it needs`, async () => {
    const { model } = await carriedUnchecked(({ b }) => Object.assign(b, { removedRows: [removal(database, 90)] }));
    assert.match(history(model), /dropped replication slot "cdc" .* because catalog rows .* have been removed/);
    assert.deepEqual([recorded(model), model.b.slots.has("cdc"), model.c.slots.has("cdc")], [[], false, false]);
  });
}

test("a slot that was created after the removal is kept, although it has a damaged slot's horizon", async () => {
  const { model } = await carriedUnchecked(({ b }) => {
    b.removedRows = [removal(5, 92, 95), removal(5, 89, 99)];
    b.put({ ...logicalSlot("fresh", 97), catalogXmin: 90 });
  });
  assert.deepEqual([recorded(model), model.b.slots.has("cdc")], [["fresh"], false]);
});

test("a damaged slot that is in use is reported and no longer carried", async () => {
  const { model } = await carriedUnchecked(({ b }) => {
    b.removedRows = [removal(5, 90)];
    b.put(logicalSlot("cdc", 90), { isActive: true });
  });
  assert.match(model.b.retention.findings[0]?.problem ?? "", /"cdc" is damaged/);
  assert.deepEqual(recorded(model), []);
});

test("a standby does not offer a damaged slot that the primary still records", async () => {
  const { model } = await carriedUnchecked(({ c }) => Object.assign(c, { removedRows: [removal(5, 95)] }));
  assert.match(blocker(model.c), /catalog rows that the slot needs have been removed/);
  await model.promote(model.c);
  assert.equal(model.c.slots.has("cdc"), false);
  assert.match(history(model), /lost replication slot "cdc": catalog rows/);
});

test("a sound slot is marked as checked", async () => {
  const removedRows = [removal(5, 89), removal(6, 99)];
  const { model, allowMark } = await carriedUnchecked(({ b }) => Object.assign(b, { removedRows }));
  allowMark();
  model.b.put(logicalSlot("cdc", 91));
  await model.synchronize();
  assert.deepEqual([model.cluster.state.slots?.isChecked, recorded(model)], [true, ["cdc"]]);
});

test("a standby that cannot search its WAL blocks a switchover until the slot has passed the promotion", async () => {
  const { model } = await carriedUnchecked(({ c }) => Object.assign(c, { removedRows: new Error("no pg_waldump") }));
  assert.match(blocker(model.c), /have not been checked yet: no pg_waldump/);
  const position = Math.max(...model.cluster.state.promotions.map(({ forkLsn }) => Number(parseLsn(forkLsn ?? "0/0"))));
  model.b.data = { ...model.b.data, position };
  model.b.put(logicalSlot("cdc", position));
  await model.synchronize();
  assert.equal(blocker(model.c), "");
});

/** Advances eight slots' consumers every 2 s for a minute. Returns the size of each entry. */
async function entrySizes(model: Model): Promise<number[]> {
  const sizes: number[] = [];
  const { submit } = model;
  model.submit = (command: CommandBody) => {
    const outcome = submit(command);
    if (outcome.ok) sizes.push(JSON.stringify(command).length);
    return outcome;
  };
  for (; model.clock.nowMs < 60_000; model.clock.nowMs += 2000) {
    model.write();
    for (const node of model.standbys) node.data = model.a.data;
    const { logical } = logicalSlot("", model.a.data.position, largeSnapshot);
    for (let n = 0; n < 8; n++) model.a.put({ ...logicalSlot(`cdc${n}`, 90), ...(logical && { logical }) });
    await model.synchronize();
  }
  return sizes;
}

test("a large snapshot goes through the WAL once, and reaches the copies", async () => {
  const model = new Model();
  const sizes = await entrySizes(model);
  assert(sizes.length >= 30 && Math.max(...sizes) < 4096, `${sizes.length} entries of up to ${Math.max(...sizes)}`);
  assert.equal(model.loggedSnapshots.size, 1);
  await model.promote(model.b);
  assert.equal(model.b.slots.get("cdc7")?.logical?.snapshot, largeSnapshot);
});

test("a node whose WAL lacks the snapshot does not offer the slot", async () => {
  const model = await withSlot(({ a }) => a.put(logicalSlot("cdc", 90, largeSnapshot)));
  await model.synchronize();
  model.loggedSnapshots.clear();
  await model.promote(model.b);
  assert.match(history(model), /lost replication slot "cdc": this node cannot read the slot's snapshot/);
});

test("the primary retains catalog rows for ten minutes for a slot that it can no longer record", async () => {
  const model = await withSlot();
  model.a.put(logicalSlot("cdc", 100, "ab".repeat(1024 * 1024 + 1)));
  for (model.clock.nowMs of [0, 600_000]) await model.synchronize();
  assert.equal(model.a.slots.get("pg_replica_catalog")?.catalogXmin, 90);
  model.clock.nowMs += 1;
  await model.synchronize();
  assert.deepEqual([...model.a.slots.keys(), ...model.b.slots.keys()], ["cdc"]);
  assert.match(history(model), /stopped carrying replication slot "cdc": its snapshot is too large/);
});

test("a slot that has not moved stays recorded however long no standby confirms anything", async () => {
  const model = await withSlot();
  model.a.listing = { replicatedLsn: null };
  for (model.clock.nowMs of [0, 600_001]) await model.synchronize();
  assert.deepEqual(recorded(model), ["cdc"]);
});

test("the ten minutes begin again when a node is promoted a second time", async () => {
  const model = await withSlot();
  const outrunStandbys = async () => {
    model.a.put(logicalSlot("cdc", 100));
    model.a.listing = { replicatedLsn: null };
    await model.synchronize();
  };
  await outrunStandbys();
  await model.promote(model.b);
  await model.synchronize();
  model.clock.nowMs = 600_001;
  await model.promote(model.a);
  await outrunStandbys();
  assert.deepEqual(recorded(model), ["cdc"]);
});

test("a streaming standby that cannot follow the record gives up its catalog rows after ten minutes", async () => {
  const model = await withSlot();
  model.b.hearsPrimary = false;
  for (model.clock.nowMs of [0, 600_000]) await model.b.retention.refresh();
  assert(model.b.slots.has("cdc"));
  model.clock.nowMs += 1;
  await model.b.retention.refresh();
  assert.deepEqual([...model.b.slots.keys()], ["pg_replica_wal"]);
  await model.promote(model.b);
  assert.equal(model.b.slots.get("pg_replica_catalog")?.catalogXmin, 90);
});
