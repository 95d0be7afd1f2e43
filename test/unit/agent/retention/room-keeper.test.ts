// What a standby gives up when its WAL volume fills. A segment has 16 bytes here, and the reserve is 100.
import assert from "node:assert/strict";
import { test } from "node:test";
import { walGuard } from "../../../../src/control/retention/slot-rules.js";
import { blockerOf } from "../../../../src/control/values/findings.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import { gossip } from "../../control/fixtures.js";
import { blocker, history, logicalSlot, lsn, Model, type Node, physicalSlot, recorded } from "./model.js";

const slotOfC = "pg_replica_3_1_5";

function setFree(node: Node, freeBytes: number, fillBytesPerSecond = 0): void {
  node.walSpace = { freeBytes, reserveBytes: 100, fillBytesPerSecond };
}

/** All nodes are at 1600, and have the WAL from 160 on: for the slots "old" and "middle", and the current slot "fresh". */
async function lagging(prepare: (model: Model) => unknown = () => undefined): Promise<Model> {
  const model = new Model();
  const { a } = model;
  a.data = { ...a.data, position: 1600 };
  for (const slot of [logicalSlot("old", 160), physicalSlot("middle", 800), logicalSlot("fresh", 1600)]) a.put(slot);
  for (const node of [a, model.b, model.c]) node.walStart = lsn(160);
  prepare(model);
  await model.synchronize();
  return model;
}

/** The next rounds, after the removal has had time to show. */
async function later(model: Model, ms = 6000): Promise<void> {
  await model.clock.advance(ms);
  await model.synchronize();
}

const problems = ({ retention }: Node) => retention.findings.map(({ problem }) => problem).join("\n");

for (const [freeBytes, slots, walStart] of [
  [200, ["old", "middle", "fresh"], 160],
  [199, ["middle", "fresh"], 800],
] as const) {
  test(`with ${freeBytes} bytes free, a standby keeps [${slots}] and removes the WAL before them`, async () => {
    const model = await lagging();
    setFree(model.b, freeBytes);
    await model.b.round();
    assert.deepEqual([model.b.userSlots, model.b.walStart], [slots, lsn(walStart)]);
    assert.equal(model.b.slots.get(walGuard)?.restartLsn, lsn(walStart));
  });
}

test("a standby says when it has given something up, and gives up nothing as the target of a switchover", async () => {
  const model = await lagging();
  const { b, c, cluster } = model;
  assert.deepEqual([b.retention.lacksWal, c.retention.lacksWal], [false, false]);
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  for (const node of [b, c]) setFree(node, 199);
  for (const node of [b, c]) await node.round();
  assert.deepEqual([b.userSlots.length, c.userSlots.length], [3, 2]);
  assert.deepEqual([b.retention.lacksWal, c.retention.lacksWal], [false, true]);
});

test("a standby under load gives up as much as twenty seconds of WAL need, but no copy that retains nothing", async () => {
  const model = await lagging();
  setFree(model.b, 500, 1000);
  await model.b.round();
  assert.deepEqual([model.b.userSlots, model.b.walStart], [["fresh"], lsn(1600)]);
});

test("a standby removes unretained WAL before it gives up any slot copy", async () => {
  const model = await lagging(({ b }) => Object.assign(b, { walStart: lsn(0) }));
  setFree(model.b, 50);
  await model.b.round();
  assert.deepEqual([model.b.userSlots, model.b.walStart], [["old", "middle", "fresh"], lsn(160)]);
  assert.deepEqual(model.b.retention.findings, []);
});

test("no copy is given up for WAL that the server needs itself, and a restartpoint is requested", async () => {
  const model = await lagging(({ b }) => Object.assign(b, { restartpointLag: 1440 }));
  setFree(model.b, 150);
  await model.b.round();
  assert.deepEqual(model.b.userSlots, ["old", "middle", "fresh"]);
  assert(model.b.calls.includes("restartpoint"));
});

test("no restartpoint is requested if enough was freed, or if it could not write its files", async () => {
  for (const [restartpointLag, freeBytes] of [
    [0, 150],
    [1440, 0],
  ] as const) {
    const model = await lagging(({ b }) => Object.assign(b, { restartpointLag }));
    setFree(model.b, freeBytes);
    await model.b.round();
    assert(!model.b.calls.includes("restartpoint"), `${freeBytes} bytes free`);
  }
});

test("a standby gives up no second slot copy because of free space measured before the first removal", async () => {
  const model = await lagging();
  for (const _round of [1, 2]) {
    setFree(model.b, 199);
    await model.b.round();
  }
  assert.deepEqual(model.b.userSlots, ["middle", "fresh"]);
  await later(model);
  assert.deepEqual(model.b.userSlots, ["fresh"]);
});

test("a copy that was given up is reported once, blocks a switchover, and is lost on record at a failover", async () => {
  const model = await lagging();
  setFree(model.b, 199);
  for (const _round of [1, 2, 3]) await later(model);
  assert.equal(
    history(model).match(/gave up its copy of replication slot "old" \(confirmed up to 0\/A0\)/g)?.length,
    1,
  );
  assert.match(blocker(model.b), /"old": this node has given up the slot's WAL/);
  await model.promote(model.b);
  assert.deepEqual(
    [model.b.userSlots, recorded(model)],
    [
      ["middle", "fresh"],
      ["middle", "fresh"],
    ],
  );
  assert.match(history(model), /lost replication slot "old"/);
});

test("a standby that gives up a copy without completing a round blocks a switchover", async () => {
  const { b } = await lagging();
  b.hearsPrimary = false;
  setFree(b, 199);
  await b.round();
  assert.notEqual(blocker(b), "");
});

test("a slot copy that was given up is re-created when its consumer catches up", async () => {
  const model = await lagging();
  setFree(model.b, 199);
  await model.b.round();
  model.a.put(logicalSlot("old", 1600));
  await later(model);
  assert.deepEqual([model.b.slots.get("old")?.restartLsn, model.b.retention.findings], [lsn(1600), []]);
});

test("a slot copy is not re-created while space is short, even if its consumer has caught up", async () => {
  const model = await lagging();
  setFree(model.b, 150, 1000);
  await model.b.round();
  model.a.put(logicalSlot("old", 1600));
  await later(model);
  assert.deepEqual(model.b.userSlots, ["fresh"]);
});

/** Lets a node fetch WAL, which takes space. */
function fetching(node: Node): void {
  node.access.fetchWal = async (_position, fromLsn) => {
    if (fromLsn !== node.walStart) node.calls.push("fetch");
    node.walStart = fromLsn;
  };
}

test("WAL that was given up is fetched again only if it leaves three times the reserve, also by a new agent", async () => {
  for (const isRestarted of [false, true]) {
    const model = await lagging();
    const { b } = model;
    fetching(b);
    setFree(b, 199);
    await b.round();
    if (isRestarted) b.restartAgent();
    setFree(b, 640 + 299);
    await later(model, 3_600_000);
    assert(!b.calls.includes("fetch"));
    assert.match(blocker(b), /"old"/);
    setFree(b, 640 + 300);
    for (const _round of [1, 2]) await later(model);
    assert.deepEqual([b.slots.get("old")?.restartLsn, b.retention.findings], [lsn(160), []]);
  }
});

test("WAL that was given up under load is not fetched again within ten minutes", async () => {
  const model = await lagging();
  const { b } = model;
  fetching(b);
  setFree(b, 1990, 100);
  await b.round();
  setFree(b, 2630);
  await later(model, 590_000);
  assert(!b.calls.includes("fetch"));
  await later(model, 10_000);
  assert(b.calls.includes("fetch"));
});

test("unarchived WAL outlasts an older copy, and is reported when it goes too", async () => {
  const model = await lagging();
  const { b, cluster } = model;
  cluster.apply({ type: "recordArchive", token: cluster.first, record: { fromLsn: lsn(480), fromTimeline: 2 } });
  setFree(b, 199);
  await b.round();
  assert.deepEqual([b.walStart, b.slots.get(walGuard)?.restartLsn], [lsn(480), lsn(480)]);
  assert(!b.calls.includes(`drop ${walGuard}`));
  await model.clock.advance(6000);
  setFree(b, 199);
  await b.round();
  assert.deepEqual([b.walStart, b.userSlots], [lsn(800), ["middle", "fresh"]]);
  assert.match(history(model), /gave up the WAL from 0\/1E0 that the primary has not archived/);
});

test("a guard that cannot be moved is dropped, so that its WAL can go", async () => {
  const { b } = await lagging();
  b.writeError = new ServerError("SERVER_STATEMENT", "No space left");
  setFree(b, 0);
  await b.round();
  assert.equal(b.walStart, lsn(800));
});

test("an absent member's WAL outlasts an older copy", async () => {
  const { b } = await lagging(({ b }) => b.put(physicalSlot(slotOfC, 480)));
  setFree(b, 199);
  await b.round();
  assert.deepEqual([b.slots.has(slotOfC), b.walStart], [true, lsn(480)]);
});

test("a delayed member's WAL is given up in a cluster without users' slots, and reported until it has caught up", async () => {
  const model = new Model();
  const { b } = model;
  await b.tick();
  b.put(physicalSlot(slotOfC, 16));
  b.walStart = lsn(16);
  const replays = (position: number) =>
    b.gossip.set(3, { receivedAtMs: 0, gossip: gossip(3, { state: "streaming", replayLsn: lsn(position) }) });
  replays(16);
  setFree(b, 199);
  await b.tick();
  assert.deepEqual([b.slots.size, b.walStart], [0, lsn(96)]);
  assert.match(history(model), /gave up the WAL that it kept for node c/);
  assert.match(problems(b), /given up WAL that node c would need/);
  replays(96);
  assert.equal(problems(b), "");
});

test("the slot that a standby keeps for the primary is given up without a report", async () => {
  const model = await lagging(({ b }) => b.put(physicalSlot("pg_replica_1_1_5", 160)));
  const before = history(model);
  setFree(model.b, 199);
  await model.b.round();
  assert.equal(model.b.walStart, lsn(800));
  assert.doesNotMatch(history(model).slice(before.length) + problems(model.b), /node a /);
});

test("PostgreSQL's copies of failover slots are given up, including the temporary ones", async () => {
  const { b } = await lagging(({ a, b }) => {
    for (const node of [a, b]) node.put(logicalSlot("synced", 160), { isNative: true });
    b.pendingSlotCopies.set("pending", 160).set("young", 1600);
  });
  setFree(b, 199);
  await b.round();
  assert.deepEqual([b.slots.has("synced"), [...b.pendingSlotCopies.keys()], b.walStart], [false, ["young"], lsn(800)]);
});

test("a copy that shows the loss of catalog rows is not given up", async () => {
  const { b } = await lagging();
  b.put(logicalSlot("old", 160), { isInvalid: true, hasLostRows: true });
  setFree(b, 199);
  await b.round();
  assert.deepEqual([b.slots.get("old")?.hasLostRows, b.walStart], [true, lsn(800)]);
});

test("a user's own slot on a standby keeps its WAL, and newer copies are not given up in its place", async () => {
  const model = await lagging(({ b }) => Object.assign(b, { walStart: lsn(0) }).put(physicalSlot("own", 0)));
  setFree(model.b, 150);
  for (const _round of [1, 2, 3]) await later(model);
  assert.deepEqual([model.b.userSlots, model.b.walStart], [["own", "old", "middle", "fresh"], lsn(0)]);
});

test("a full primary keeps its slots and its WAL", async () => {
  const { a } = await lagging();
  setFree(a, 0);
  await a.round();
  assert.deepEqual([a.userSlots, a.walStart], [["old", "middle", "fresh"], lsn(160)]);
  assert.deepEqual(a.retention.findings, []);
});

test("a full former primary gives up its originals once another primary has opened, without that one's marker", async () => {
  const model = await lagging();
  const { a, b, cluster, clock } = model;
  setFree(a, 0);
  cluster.begin();
  await a.round();
  assert.deepEqual([a.userSlots, a.calls.includes("remove WAL")], [["old", "middle", "fresh"], false]);
  const token = cluster.promote(b.id, b.data.marker);
  cluster.grant();
  await a.round();
  assert.equal(a.slots.has("old"), true);
  cluster.opened(token.index, lsn(1600));
  model.primary = b;
  await clock.advance(6000);
  await a.round();
  assert.deepEqual([a.userSlots, a.walStart], [["middle", "fresh"], lsn(800)]);
  assert(a.calls.includes("remove WAL"));
});

test("a failure to free space is logged, and does not stop the copies from advancing", async () => {
  const model = await lagging();
  const { a, b } = model;
  b.access.standbyWal.usage = () => Promise.reject(new Error("unreadable"));
  setFree(b, 150);
  a.put(logicalSlot("old", 1600));
  await model.synchronize();
  assert(b.log.has("could not free space in pg_wal: unreadable"));
  assert.equal(b.slots.get("old")?.restartLsn, lsn(1600));
});

test("a standby below the reserve cannot be promoted until it is clearly above it, whatever the load", () => {
  const { b } = new Model();
  const isBlocked = (freeBytes: number) => {
    setFree(b, freeBytes, 1000);
    return blockerOf(b.retention.findings, "promotion") !== undefined;
  };
  assert.deepEqual([100, 99, 124, 125, 100].map(isBlocked), [false, true, true, false, false]);
});

test("a reserve of 0 gives up nothing and reports nothing", async () => {
  const { b } = await lagging();
  b.walSpace = { freeBytes: 0, reserveBytes: 0, fillBytesPerSecond: 0 };
  await b.round();
  assert.deepEqual([b.userSlots, b.retention.findings], [["old", "middle", "fresh"], []]);
});
