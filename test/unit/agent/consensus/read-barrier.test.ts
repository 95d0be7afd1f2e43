import assert from "node:assert/strict";
import { test } from "node:test";
import { Freshness } from "../../../../src/agent/consensus/read-barrier.js";

function agent() {
  const at = { leader: 0, now: 0, applied: 3, asked: 0 };
  const freshness = new Freshness({
    leader: () => at.leader,
    readIndex: () => ({ term: 1, sequence: ++at.asked }),
    applied: () => at.applied,
    now: () => at.now,
    patienceMs: () => 100,
  });
  return { at, freshness };
}

const answer = (sequence: number, index: number) => ({ token: { term: 1, sequence }, index });

test("an agent has caught up when it has applied what was committed when it asked", () => {
  const { at, freshness } = agent();
  freshness.ask();
  assert.equal(at.asked, 0, "there is no leader that could answer");
  at.leader = 2;
  freshness.ask();
  assert.equal(freshness.confirmed(answer(1, 5)), false, "not applied yet");
  assert.equal(freshness.caughtUp, false);
  at.applied = 5;
  assert.equal(freshness.caughtUp, true);
  freshness.ask();
  assert.equal(at.asked, 1, "and does not ask any more");
});

test("an unanswered request is repeated, and a late answer to the first one counts", () => {
  const { at, freshness } = agent();
  at.leader = 2;
  freshness.ask();
  at.now = 99;
  freshness.ask();
  assert.equal(at.asked, 1);
  at.now = 100;
  freshness.ask();
  assert.equal(at.asked, 2);
  assert.equal(freshness.confirmed(answer(1, 3)), true);
  freshness.confirmed(answer(2, 9));
  assert.equal(freshness.caughtUp, true, "a later answer does not move the barrier");
});
