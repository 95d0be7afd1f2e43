import assert from "node:assert/strict";
import { test } from "node:test";
import type { Lifecycle } from "../../../src/lifecycle/record.js";
import { type DataFacts, nextRepair, Repair, type Setback } from "../../../src/lifecycle/repair.js";
import { journalIn, order } from "./fixtures.js";

const phases = ["recover", "move-out", "ready", "rewind", "apply", "rebuild", "move-in"] as const;
const noSource: Setback = { kind: "no-source", why: "no primary", error: new Error("no primary") };
const setbacks = [null, { kind: "cannot-rewind", why: "the WAL is gone" }, noSource] as const;
const data: DataFacts = { standbyTimeline: null, hasRewindResult: false, canRepeatRewind: false };
const allFacts = [null, 2, 3].flatMap((standbyTimeline) =>
  [true, false].map((flag) => ({ standbyTimeline, hasRewindResult: flag, canRepeatRewind: !flag })),
);

// Checks invariant data-follows-wal.
test("nothing turns a re-clone into a weaker repair, whether it was ordered or has begun", () => {
  const ordered = { ...order, method: "rebuild", unpromotedOn: 2 } as const;
  const records: Lifecycle[] = [
    { order: ordered },
    ...(["recover", "move-out", "ready", "rewind", "rebuild"] as const).map((phase) => ({
      order: ordered,
      journal: journalIn(phase),
    })),
    { order: { ...order, unpromotedOn: 2 }, journal: journalIn("rebuild") },
  ];
  for (const record of records)
    for (const facts of allFacts)
      for (const setback of setbacks.slice(0, 2)) assert.equal(nextRepair(record, facts, setback).type, "clone");
});

test("without a source, a rejoin is given up exactly while the data is intact", () => {
  const steps = phases.map((phase) => nextRepair({ order, journal: journalIn(phase) }, data, noSource).type);
  assert.deepEqual(steps, ["keep", "keep", "keep", "fail", "fail", "fail", "move-in"]);
});

test("a node keeps its data only if its order allows that, and it has stayed in recovery on that timeline", () => {
  const stepFor = (standbyTimeline: number | null, more = {}) =>
    nextRepair({ order: { ...order, ...more } }, { ...data, standbyTimeline }, null).type;
  assert.deepEqual(
    [2, 3, null].map((timeline) => stepFor(timeline, { unpromotedOn: 2 })),
    ["keep", "recover", "recover"],
  );
  assert.equal(stepFor(2), "recover");
});

test("an interrupted rewind goes on only with what it has left, and otherwise becomes a re-clone", () => {
  const stepFor = (phase: "rewind" | "apply", facts: Partial<DataFacts>) =>
    nextRepair({ order, journal: journalIn(phase) }, { ...data, ...facts }, null).type;
  assert.equal(stepFor("rewind", { canRepeatRewind: true }), "rewind");
  assert.equal(stepFor("rewind", { hasRewindResult: true }), "clone");
  assert.equal(stepFor("apply", { hasRewindResult: true }), "apply");
  assert.equal(stepFor("apply", { canRepeatRewind: true }), "clone");
});

test("a rejoin that has begun keeps its order, although a late agent has withdrawn it", async () => {
  let stored: Lifecycle = {};
  const repair = new Repair({ order }, async (change) => {
    stored = change(stored);
    return stored;
  });
  await repair.enter("recover");
  assert.deepEqual(stored, { order, journal: journalIn("recover") });
});

test("a rejoin ends instead of overwriting a newer order", async () => {
  const repair = new Repair({ order }, async (change) => change({ order: { ...order, method: "rebuild" } }));
  await assert.rejects(repair.enter("recover"), /ordered another rejoin/);
});
