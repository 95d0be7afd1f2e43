import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../../simulation/engine/random.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { forceQuorum } from "../../../../src/control/membership/force-quorum.js";
import { covers, isUserSlot } from "../../../../src/control/retention/slot-rules.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { refusal } from "../../../../src/control/state/outcome.js";
import { blockerOf } from "../../../../src/control/values/findings.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import { settle } from "../fakes.js";
import { history, logicalSlot, lsn, Model, type Node, withSlot } from "./model.js";

/** Returns how many logical slots a promotion kept. */
async function runSchedule(seed: number): Promise<number> {
  const random = new Random(seed, 0);
  const pick = <T>(items: readonly T[]) => items[Math.floor(random.uniform() * items.length)] as T;
  const model = new Model();
  const nodes = [model.a, model.b, model.c];
  await model.synchronize();
  const delayed: CommandBody[] = [];
  let kept = 0;
  const useSlots = () => {
    const name = pick(["x", "y"]);
    if (model.cluster.state.phase.kind !== "steady") return;
    if (random.chance(0.1)) model.primary.slots.delete(name);
    else model.primary.put(logicalSlot(name, model.primary.data.position));
    model.write();
  };
  model.afterList = () => random.chance(0.3) && useSlots();
  model.submit = (command) => {
    if (model.cluster.state.phase.kind !== "steady" || random.chance(0.8)) return model.cluster.try(command);
    delayed.push(command);
    return refusal("timeout", "the outcome is unknown");
  };
  const failOver = async () => {
    const node = pick(nodes);
    const recorded = model.cluster.state.slots?.slots ?? [];
    await model.promote(node);
    for (const { name, catalogXmin } of [...node.slots.values()].filter(({ logical }) => logical)) {
      assert(catalogXmin >= node.data.vacuumed, `seed ${seed}: ${name} needs rows that are gone`);
      assert(catalogXmin <= node.data.position, `seed ${seed}: ${name} would skip changes`);
      kept += 1;
    }
    for (const { name } of recorded) {
      const isReported = model.cluster.state.slots?.lost.includes(name);
      assert(node.slots.has(name) || isReported, `seed ${seed}: ${name} was lost silently`);
    }
  };
  const replicate = () => Object.assign(pick(model.standbys), { data: model.primary.data });
  const steps = [
    useSlots,
    replicate,
    replicate,
    () => model.primary.retention.refresh(),
    () => pick(nodes).retention.refresh(),
    () => delayed.length > 0 && model.cluster.try(pick(delayed)),
  ];
  for (let step = 0; step < 120; step++) await (random.chance(0.08) ? failOver : pick(steps))();
  assert.deepEqual(decodeState(encodeState(model.cluster.state)).slots, model.cluster.state.slots);
  return kept;
}

test("no promotion offers a slot without its catalog rows, or loses a recorded one silently", async () => {
  let kept = 0;
  for (let seed = 1; seed <= 200; seed++) kept += await runSchedule(seed);
  assert(kept > 1000, `only ${kept} slots were kept`);
});

test("horizons are compared across a transaction ID wraparound", () => {
  assert.deepEqual(
    [covers(2 ** 32 - 5, 7), covers(7, 2 ** 32 - 5), covers(0, 7), covers(7, 0)],
    [true, false, false, true],
  );
});

test("table synchronization slots and our own are not carried", () => {
  assert.deepEqual(["pg_16390_sync_16385_7301", "pg_replica_2_1_4", "pg_sync", "cdc"].filter(isUserSlot), [
    "pg_sync",
    "cdc",
  ]);
});

test("a cluster without slots records nothing", async () => {
  const model = new Model();
  await model.synchronize();
  assert.deepEqual([model.cluster.state.slots, model.a.slots.size, model.b.slots.size], [undefined, 0, 0]);
});

test("a position is recorded only after a standby has it", async () => {
  const model = await withSlot();
  model.write();
  model.a.put(logicalSlot("cdc", 101));
  await model.a.retention.refresh();
  await model.promote(model.b);
  assert.equal(model.b.slots.get("cdc")?.logical?.confirmedLsn, lsn(90));
});

test("a position from another history is not used", async () => {
  const model = await withSlot();
  await model.promote(model.b);
  model.b.put(logicalSlot("cdc", 100));
  await model.b.retention.refresh();
  await model.promote(model.c);
  assert.equal(model.c.slots.has("cdc"), false);
  assert.match(history(model), /lost replication slot "cdc": its consumer has confirmed WAL/);
});

for (const [cause, change] of [
  ["lacks WAL", { walStart: lsn(96) }],
  ["has removed WAL", { listing: { removedLsn: lsn(96) } }],
  ["max_replication_slots is too low", { listing: { capacity: 3 } }],
  ["No space left", { writeError: new ServerError("SERVER_STATEMENT", "No space left") }],
] satisfies Array<[string, Partial<Node>]>) {
  test(`a standby without a copy blocks a switchover, and a failover reports the loss: ${cause}`, async () => {
    const model = await withSlot(({ b }) => Object.assign(b, change));
    assert(blockerOf(model.b.retention.findings, "slots")?.problem.includes(cause));
    assert.deepEqual(model.c.retention.findings, []);
    await model.promote(model.b);
    assert.equal(model.b.slots.has("cdc"), false);
    assert.match(history(model), new RegExp(`lost replication slot "cdc": .*${cause}`));
  });
}

test("a standby blocks a switchover until it has checked its slots once", async () => {
  const { a, b } = new Model();
  a.put(logicalSlot("cdc", 90));
  await a.retention.refresh();
  assert(blockerOf(b.retention.findings, "slots"));
  await b.retention.refresh();
  assert.deepEqual(b.retention.findings, []);
});

test("a server that does not answer delays its promotion instead of losing the slot", async () => {
  const model = await withSlot(({ b }) => Object.assign(b, { writeError: new ServerError("SERVER_DEADLINE", "slow") }));
  await assert.rejects(model.promote(model.b), /slow/);
  assert.equal(model.cluster.state.slots?.slots.length, 1);
});

test("a standby's own slots are neither overwritten nor dropped", async () => {
  const { b } = await withSlot(({ b }) => {
    b.listing = { decodesOnStandby: true };
    for (const name of ["cdc", "local"]) b.put(logicalSlot(name, 50));
  });
  assert.deepEqual([b.slots.get("cdc")?.catalogXmin, b.slots.get("local")?.catalogXmin], [50, 50]);
  assert.match(b.retention.findings[0]?.problem ?? "", /its own slot of that name/);
});

test("a former primary reports a slot that was never recorded when it drops it", async () => {
  const model = await withSlot();
  model.a.put(logicalSlot("young", 100));
  await model.promote(model.b);
  await model.synchronize();
  assert.match(history(model), /dropped replication slot "young" \(confirmed up to 0\/64\)/);
});

test("a standby with a full volume stops retaining WAL", async () => {
  const model = await withSlot();
  for (const isFull of [true, false]) {
    model.b.isFull = isFull;
    await model.synchronize();
    assert.deepEqual([...model.b.slots.keys()], ["pg_replica_catalog"]);
  }
});

test("a declared slot is created once, and not again after it was invalidated", async () => {
  const model = new Model();
  const slots = { cdc: { type: "logical", database: "app", plugin: "pgoutput" } } as const;
  model.cluster.apply({ type: "configure", base: 0, document: { slots }, summary: "" });
  await model.synchronize().then(settle);
  await model.synchronize();
  assert(model.b.slots.has("cdc"));
  model.a.put(logicalSlot("cdc", 100), { isInvalid: true });
  await model.synchronize();
  await model.promote(model.b);
  await model.synchronize().then(settle);
  assert.equal(model.b.slots.size, 0);
  assert.match(model.b.retention.findings[0]?.problem ?? "", /"cdc" was lost/);
  model.b.put(logicalSlot("cdc", 100));
  await model.synchronize();
  assert.deepEqual([model.b.retention.findings, model.cluster.state.slots?.lost], [[], []]);
});

test("a declared logical slot that has disappeared from the primary is not created again", async () => {
  const model = await withSlot();
  const slots = { cdc: { type: "logical", database: "app", plugin: "pgoutput" } } as const;
  model.cluster.apply({ type: "configure", base: 0, document: { slots }, summary: "" });
  await model.synchronize();
  model.a.slots.delete("cdc");
  await model.synchronize().then(settle);
  await model.synchronize().then(settle);
  assert(!model.a.slots.has("cdc"));
  assert.match(model.a.retention.findings[0]?.problem ?? "", /"cdc" was lost/);
});

test("while a member is too old, the primary warns and retains no catalog rows", async () => {
  const { a } = await withSlot((model) => Object.assign(model, { submit: () => refusal("old-member", "upgrade c") }));
  assert.deepEqual([...a.slots.keys()], ["cdc"]);
  assert.match(a.retention.findings[0]?.problem ?? "", /would not survive a change of primary: upgrade c/);
});

test("force-quorum distrusts the recorded logical slots", async () => {
  const { state } = (await withSlot()).cluster;
  const { slots } = forceQuorum(state, { selfId: 2, incarnation: "i", clusterId: "new", index: 99, atMs: 0 });
  assert.deepEqual([slots?.slots, slots?.lost], [[], ["cdc"]]);
});

test("a full volume is relieved even if the node cannot complete a round", async () => {
  const { a, b } = await withSlot();
  Object.assign(a, { isFull: true, listing: { isArchiving: true } });
  Object.assign(b, { isFull: true, hearsPrimary: false });
  for (const node of [a, b]) await node.retention.refresh();
  assert.deepEqual([...a.slots.keys()], ["cdc", "pg_replica_catalog"]);
  assert.deepEqual([...b.slots.keys()], ["pg_replica_catalog"]);
});

test("a WAL guard that cannot be advanced is dropped", async () => {
  const model = await withSlot();
  model.b.writeError = new ServerError("SERVER_STATEMENT", "the agent has no background workers");
  model.a.put(logicalSlot("cdc", 100));
  await model.synchronize();
  assert.deepEqual(
    model.standbys.map(({ slots }) => slots.has("pg_replica_wal")),
    [false, true],
  );
});

test("only a cascaded standby drops PostgreSQL's failover slots", async () => {
  const { standbys } = await withSlot(({ a, b, c }) => {
    for (const node of [a, b, c]) node.put(logicalSlot("native", 90), { isNative: true });
    c.isCascaded = true;
  });
  assert.deepEqual(
    standbys.map(({ slots }) => slots.has("native")),
    [true, false],
  );
});

test("a read replica does not warn about its promotion", async () => {
  const { c } = await withSlot(({ c, cluster }) => {
    const member = cluster.state.members.find(({ id }) => id === c.id);
    assert(member);
    cluster.apply({ type: "updateMember", member: { ...member, tags: { ...member.tags, novote: true } } });
    c.walStart = lsn(96);
  });
  assert.deepEqual([c.slots.has("cdc"), c.retention.findings], [false, []]);
});

test("a promotion moves the archive position back to where an abandoned history began", async () => {
  const model = new Model();
  await model.promote(model.b);
  model.cluster.apply({
    type: "recordArchive",
    token: model.b.data.marker,
    record: { fromLsn: lsn(160), fromTimeline: 3 },
  });
  await model.promote(model.c);
  assert.equal(model.cluster.state.archive?.fromLsn, lsn(100));
});
