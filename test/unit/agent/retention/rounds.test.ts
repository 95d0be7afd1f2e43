// When Retention runs a round, and what it releases or fetches besides following the record.
import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogGuard, staleLimitMs, walGuard } from "../../../../src/control/retention/slot-rules.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import { upstream } from "../../control/standby-cluster/builders.js";
import {
  blocker,
  logicalSlot,
  lsn,
  Model,
  type Node,
  physicalSlot,
  recorded,
  removal,
  withSlot,
  withUncheckedSlot,
} from "./model.js";

type Change = (model: Model) => unknown;

const noAnswer = () => Promise.reject(new ServerError("SERVER_UNREACHABLE", "no answer"));
const foreign = (...names: string[]) => names.map((name) => ({ name, kind: "logical" as const, isIdle: true }));

function recordArchive({ cluster }: Model): void {
  cluster.apply({ type: "recordArchive", token: cluster.first, record: { fromLsn: lsn(96), fromTimeline: 2 } });
}

for (const [what, change, isNeeded] of [
  ["only member slots exist", ({ b }) => b.put(physicalSlot("pg_replica_1_1_5", 90)), false],
  ["the server archives", ({ b }) => Object.assign(b, { listing: { isArchiving: true } }), true],
  ["the primary archives", recordArchive, true],
  ["the server has failover slots", ({ b }) => Object.assign(b, { found: { hasFailoverSlots: true } }), true],
  ["a guard is left", ({ b }) => b.put(physicalSlot(walGuard, 90)), true],
  [
    "a slot is declared",
    ({ cluster }) =>
      cluster.apply({ type: "configure", base: 0, document: { slots: { barman: { type: "physical" } } }, summary: "" }),
    true,
  ],
] satisfies Array<[string, Change, boolean]>) {
  test(`rounds ${isNeeded ? "continue" : "stop"} after the first if ${what}`, async () => {
    const model = new Model();
    const { b } = model;
    change(model);
    await b.tick();
    assert(b.calls.includes("list"));
    b.calls = [];
    await b.tick();
    assert.equal(b.calls.includes("list"), isNeeded);
  });
}

/** The cluster's first slot is recorded at a position that node b has not replayed. */
async function firstSlotAheadOfB(): Promise<Model> {
  const model = new Model();
  await model.synchronize();
  model.write();
  model.replicate([model.c]);
  model.a.put(logicalSlot("cdc", 101));
  await model.a.round();
  return model;
}

test("a standby drops its guards if the only slot is dropped before it was copied, and then stops its rounds", async () => {
  const { a, b } = await firstSlotAheadOfB();
  await b.tick();
  assert.deepEqual([...b.slots.keys()], [catalogGuard, walGuard]);
  a.slots.delete("cdc");
  await a.round();
  for (const _round of [1, 2]) await b.tick();
  b.calls = [];
  await b.tick();
  assert.deepEqual([[...b.slots.keys()], b.calls], [[], []]);
});

test("a new primary drops its catalog guard if its promotion lost the only slot", async () => {
  const model = await firstSlotAheadOfB();
  await model.promote(model.b);
  await model.b.tick();
  assert.deepEqual([...model.b.slots.keys()], []);
});

for (const [what, change] of [
  ["its server does not answer", ({ b }) => Object.assign(b, { isReachable: false })],
  ["it is leaving", ({ b }) => Object.assign(b, { isLeaving: true })],
  ["it has not caught up with the log", ({ b }) => Object.assign(b, { isCaughtUp: false })],
  ["it has not replayed the primary's marker", (model) => model.promote(model.c)],
  [
    "a promotion is not complete",
    (model) => Object.assign(model.b, { data: { ...model.b.data, marker: model.choose(model.c) } }),
  ],
] satisfies Array<[string, Change]>) {
  test(`a standby runs no round while ${what}`, async () => {
    const model = await withSlot();
    await change(model);
    model.b.calls = [];
    await model.b.round();
    assert.deepEqual(model.b.calls, []);
  });
}

for (const [what, change] of [
  [
    "a failover begins while it lists them",
    (model) => Object.assign(model, { afterList: () => model.cluster.begin() }),
  ],
  ["its server has left recovery", ({ b }) => Object.assign(b, { listing: { inRecovery: false } })],
] satisfies Array<[string, Change]>) {
  test(`a standby does not change its slots if ${what}`, async () => {
    const model = await withSlot();
    model.a.slots.delete("cdc");
    await model.a.round();
    change(model);
    await model.b.round();
    assert.deepEqual(model.b.userSlots, ["cdc"]);
  });
}

test("a primary that has restarted into recovery neither records nor drops its slots", async () => {
  const model = await withSlot();
  model.a.put(physicalSlot("young", 95));
  model.a.listing = { inRecovery: true };
  await model.a.round();
  assert.deepEqual([model.a.userSlots, recorded(model)], [["cdc", "young"], ["cdc"]]);
});

test("a new primary keeps its failover slots while it is still reported as cascaded", async () => {
  const { a } = await withSlot(({ a }) =>
    Object.assign(a, { isCascaded: true }).put(logicalSlot("native", 90), { isNative: true }),
  );
  assert.deepEqual(a.userSlots, ["cdc", "native"]);
});

test("a node of a demoted cluster drops its copies once it has caught up with the log", async () => {
  const { b, cluster } = await withSlot();
  cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
  for (b.isCaughtUp of [false, true]) {
    await b.round();
    assert.equal(b.slots.size, b.isCaughtUp ? 0 : 3);
  }
});

test("a failed round is logged unless the server has gone away", async () => {
  for (const isReachable of [true, false]) {
    const { b } = await withSlot();
    b.access.list = () => {
      b.isReachable = isReachable;
      return noAnswer();
    };
    await b.round();
    assert.equal(b.log.has(/could not synchronize .*: no answer/), isReachable);
  }
});

test("a witness has no findings and nothing to do", async () => {
  const { c } = await withSlot();
  c.restartAgent({ server: {} });
  await c.round();
  await c.tick();
  assert.deepEqual([c.retention.findings, c.log.lines], [[], []]);
});

test("a node that has just started has no findings if no slot is recorded", () => {
  assert.deepEqual(new Model().b.retention.findings, []);
});

test("a readiness check waits up to 3 s for a restarted agent to catch up", async () => {
  for (const [afterMs, waitedMs, problem] of [
    [500, 500, /^$/],
    [5000, 3000, /still being restored/],
  ] as const) {
    const { b, clock } = await withSlot();
    b.restartAgent();
    b.isCaughtUp = false;
    clock.after(afterMs, () => Object.assign(b, { isCaughtUp: true }));
    await b.round();
    assert.equal(clock.nowMs, waitedMs);
    assert.match(blocker(b), problem);
  }
});

test("a switchover waits for the standbys only if a slot could not be recorded", async () => {
  const model = await withSlot();
  const { a, clock } = model;
  await clock.finish(a.retention.beforeSwitchover());
  assert.equal(clock.nowMs, 0);
  model.write();
  a.put(logicalSlot("young", 101));
  clock.after(50, () => model.replicate());
  await clock.finish(a.retention.beforeSwitchover());
  assert.deepEqual(recorded(model), ["cdc", "young"]);
});

test("a slot counts as uncarried if it still exists and is not recorded", async () => {
  const { a } = await withSlot(({ a }) => a.put(logicalSlot("young", 101)));
  a.found = { foreign: foreign("cdc", "dropped", "young") };
  assert.deepEqual(a.retention.uncarried.foreign, foreign("young"));
});

test("a promotion in a cluster without slots or an archive does not ask the server for its slots", async () => {
  const model = new Model();
  await model.synchronize();
  model.b.calls = [];
  await model.promote(model.b);
  assert.deepEqual(model.b.calls, []);
});

test("a failure to list the slots delays a promotion only if a slot was ever recorded", async () => {
  const [without, having] = [new Model(), await withSlot()];
  for (const { b } of [without, having]) b.access.list = noAnswer;
  await assert.doesNotReject(without.promote(without.b));
  await assert.rejects(having.promote(having.b), /no answer/);
});

for (const [what, change] of [
  ["has left recovery", ({ b }) => Object.assign(b, { listing: { inRecovery: false } })],
  ["has been replaced", ({ cluster }) => cluster.begin()],
] satisfies Array<[string, Change]>) {
  test(`a chosen node that ${what} does not overwrite its slots`, async () => {
    const model = await withSlot();
    const { b } = model;
    b.put(logicalSlot("cdc", 95));
    const token = model.choose(b);
    change(model);
    await b.retention.takeOver(token, b.data.marker);
    assert.equal(b.slots.get("cdc")?.catalogXmin, 95);
  });
}

test("a standby searches its WAL for a recorded slot of which it has no copy", async () => {
  const { model } = await withUncheckedSlot(({ b }) => Object.assign(b, { removedRows: [removal(5, 90)] }));
  assert.match(blocker(model.b), /catalog rows that the slot needs have been removed/);
});

test("a former primary searches its WAL for a slot that is not recorded", async () => {
  const model = await withSlot(({ a }) => a.put(physicalSlot("cdc", 90)));
  model.a.put(logicalSlot("dropped", 50));
  model.a.removedRows = [removal(5, 89)];
  await model.promote(model.a);
  await model.a.round();
  assert.deepEqual(model.a.userSlots, ["cdc"]);
});

test("a slot that advances during the search is not blamed for the rows that it released", async () => {
  const { model } = await withUncheckedSlot();
  const { a } = model;
  a.access.removedCatalogRows = async () => {
    a.put(logicalSlot("cdc", 95));
    return [removal(5, 92)];
  };
  await a.round();
  assert.deepEqual([a.userSlots, recorded(model)], [["cdc"], ["cdc"]]);
});

/** Node b has slots of every kind, and cannot complete a round. */
async function cutOffStandby(): Promise<Node> {
  const { b } = await withSlot(({ a, b }) => {
    for (const slot of [logicalSlot("busy", 90), logicalSlot("idle", 90)]) a.put(slot);
    for (const slot of [physicalSlot("barman", 90), physicalSlot("unused", null)]) a.put(slot);
    b.listing = { decodesOnStandby: true };
    b.put(logicalSlot("own", 90));
  });
  b.put(logicalSlot("busy", 90), { isActive: true });
  b.hearsPrimary = false;
  return b;
}

test("a full volume costs a standby only the idle copies that retain WAL", async () => {
  const b = await cutOffStandby();
  b.isFull = true;
  await b.round();
  assert.deepEqual([...b.slots.keys()], ["own", catalogGuard, "busy", "unused"]);
});

for (const [what, change] of [
  [
    "the volume has room",
    ({ b }) =>
      Object.assign(b, { isFull: false, walSpace: { freeBytes: 100, reserveBytes: 1, fillBytesPerSecond: 0 } }),
  ],
  ["the node has not caught up with the log", ({ b }) => Object.assign(b, { isCaughtUp: false })],
  ["the node has been chosen", (model) => model.choose(model.b)],
  [
    "they have become the originals of a primary that is being replaced",
    async (model) => {
      await model.promote(model.b);
      model.cluster.begin();
      model.b.listing = { inRecovery: false };
    },
  ],
] satisfies Array<[string, Change]>) {
  test(`copies are not dropped to free the volume if ${what}`, async () => {
    const model = await withSlot();
    model.b.isFull = true;
    await change(model);
    await model.b.round();
    assert.deepEqual(model.b.userSlots, ["cdc"]);
  });
}

test("ten minutes without a round cost a standby only the catalog guard and the idle copies of logical slots", async () => {
  const b = await cutOffStandby();
  for (b.model.clock.nowMs of [0, staleLimitMs + 1]) await b.round();
  assert.deepEqual([...b.slots.keys()], ["own", "busy", "barman", "unused", walGuard]);
  assert.match(blocker(b), /still being restored/);
});

for (const [what, change] of [
  ["is not streaming", ({ b }) => Object.assign(b, { isStreaming: false, hearsPrimary: false })],
  ["has been chosen", (model) => model.choose(model.b)],
] satisfies Array<[string, Change]>) {
  test(`a standby that ${what} keeps its catalog rows beyond ten minutes`, async () => {
    const model = await withSlot();
    change(model);
    for (model.clock.nowMs of [0, staleLimitMs + 1]) await model.b.round();
    assert.deepEqual([...model.b.slots.keys()], [catalogGuard, "cdc", walGuard]);
  });
}

/** Collects a node's requests for WAL, each of which lasts until the test finishes it. */
function fetchesOf({ access }: Node) {
  const fetches: Array<{ fromLsn: string; dsn: string; isWanted: () => boolean; finish: () => void }> = [];
  access.fetchWal = (_position, fromLsn, dsn, isWanted) =>
    new Promise((finish) => fetches.push({ fromLsn, dsn, isWanted, finish }));
  return fetches;
}

test("only a standby fetches WAL, from the first segment that a slot needs, one request at a time", async () => {
  const model = new Model();
  const [ofPrimary, ofStandby] = [fetchesOf(model.a), fetchesOf(model.b)];
  await model.synchronize();
  assert.equal(ofStandby.length, 0);
  model.a.put(logicalSlot("cdc", 90));
  for (const _round of [1, 2]) await model.synchronize();
  assert.deepEqual(
    ofStandby.map(({ fromLsn, dsn }) => [fromLsn, dsn]),
    [[lsn(80), "host=a"]],
  );
  ofStandby[0]?.finish();
  await model.synchronize();
  assert.deepEqual([ofPrimary.length, ofStandby.length], [0, 2]);
});

test("a standby stops fetching WAL when its volume fills or a failover begins", async () => {
  for (const change of [
    ({ b }) => Object.assign(b, { isFull: true }),
    ({ cluster }) => cluster.begin(),
  ] satisfies Change[]) {
    const model = await withSlot();
    const fetches = fetchesOf(model.b);
    await model.b.round();
    assert.equal(fetches[0]?.isWanted(), true);
    change(model);
    assert.equal(fetches[0]?.isWanted(), false);
  }
});
