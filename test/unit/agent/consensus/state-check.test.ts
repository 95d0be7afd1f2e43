import assert from "node:assert/strict";
import { test } from "node:test";
import { StateCheck } from "../../../../src/agent/consensus/state-check.js";
import { SteppedClock } from "../stepped-clock.js";

/** A node that has applied entry 5. Its reads are numbered from 1. */
function node(leader = 2) {
  const clock = new SteppedClock();
  const status = { leader, applied: 5 };
  let sequence = 0;
  const driver = { status: () => status, readIndex: () => ({ term: 1, sequence: ++sequence }) };
  const check = new StateCheck({ clock, driver });
  const answer = (read: number, index: number) => check.readConfirmed({ token: { term: 1, sequence: read }, index });
  return { clock, status, check, answer };
}

test("the state is confirmed only once the majority's commit index is applied", async () => {
  const { clock, status, check, answer } = node();
  const results: boolean[] = [];
  void check.confirm().then((result) => results.push(result));
  answer(1, 6);
  await clock.advance(500);
  assert.deepEqual(results, []);
  status.applied = 6;
  await clock.advance(5);
  assert.deepEqual(results, [true]);
});

test("a read that began before the check does not confirm it", async () => {
  const { clock, check, answer } = node();
  const checks = Promise.all([check.confirm(), check.confirm()]);
  answer(1, 5);
  assert.deepEqual(await clock.finish(checks), [true, false]);
  assert.equal(clock.nowMs, 2000);
});

test("a lost read is repeated", async () => {
  const { clock, check, answer } = node();
  const confirmed = check.confirm();
  await clock.advance(100);
  answer(2, 5);
  assert.equal(await clock.finish(confirmed), true);
});

test("a node that knows no leader gives up at once", async () => {
  assert.equal(await node(0).check.confirm(), false);
});
