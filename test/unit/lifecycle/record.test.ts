import assert from "node:assert/strict";
import { test } from "node:test";
import { dutyOf, finished, isHeld, postponed, withdrawn } from "../../../src/lifecycle/record.js";
import { journalIn, layout, order, restart } from "./fixtures.js";

test("a server may start only if nothing is held, ordered or half done", () => {
  const outcome = { ending: "complete", token: "2.5", unfinished: null } as const;
  assert.deepEqual([{}, { outcome }, { restart }].map(dutyOf), ["run", "run", "restart"]);
  assert.equal(dutyOf({ restart, order }), "rewind");
  assert.equal(dutyOf({ journal: journalIn("move-in") }), "rewind");
  assert.equal(dutyOf({ order, journal: journalIn("rebuild") }), "re-clone");
  assert.equal(dutyOf({ order: { ...order, method: "rebuild" } }), "re-clone");
  assert.equal(dutyOf({ restart, order, hold: "stop" }), "hold");
  assert.equal(dutyOf({ journal: { format: 1, kind: "clone", phase: "copy" } }), "clone");
});

test("a swap keeps the server held, even beside the rejoin that the hold has ordered", () => {
  const record = { hold: "stop", order: { ...order, hold: "stop" } };
  assert.equal(isHeld(record), false);
  for (const phase of ["move-out", "move-in"] as const)
    assert.equal(isHeld({ ...record, journal: { format: 1, kind: "swap", phase, layout } }), true);
});

test("an order can be withdrawn only until prepare has begun", () => {
  assert.deepEqual(withdrawn({ order, restart }), { restart });
  const begun = { order, journal: journalIn("recover") };
  assert.deepEqual(withdrawn(begun), begun);
});

test("the end of a rejoin lifts only the hold that it has answered, and not if it was given up", () => {
  const record = { hold: "old", order: { ...order, hold: "old" }, journal: journalIn("move-in"), layout };
  const outcome = { ending: "complete", token: "2.5", unfinished: null };
  assert.deepEqual(finished(record, "complete"), { outcome });
  assert.deepEqual(finished(record, "unchanged"), { outcome });
  assert.deepEqual(finished({ ...record, hold: "newer" }, "complete"), { hold: "newer", outcome });
  assert.deepEqual(finished(record, "given-up"), { hold: "old", outcome: { ...outcome, ending: "given-up" } });
});

test("the reasons for giving up reach the agent, and last until the token changes or a rejoin succeeds", () => {
  const record = postponed(postponed({ order }, "2.5", "copy-failed"), "2.5", "source-damaged");
  const givenUp = finished(record, "given-up");
  assert.deepEqual([givenUp.outcome?.hasRecloneFailed, givenUp.outcome?.damagedSource], [true, "a"]);
  assert.deepEqual(postponed(givenUp, "2.5", "unclean").postponed?.reasons, ["copy-failed", "unclean"]);
  assert.deepEqual(postponed(givenUp, "3.9", "unclean").postponed?.reasons, ["unclean"]);
  assert.deepEqual(finished(record, "complete"), { outcome: { ending: "complete", token: "2.5", unfinished: null } });
});
