import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { passLeadership } from "../../../../src/agent/failover/leadership.js";
import { keepRunning } from "../../../../src/agent/server-exit.js";
import { successorOf } from "../../../../src/control/state/queries.js";
import type { Status } from "../../../../src/raft/types.js";

const config = { voters: [1, 2, 3, 4], votersOutgoing: [], learners: [5], learnersNext: [], autoLeave: false };

function peer(id: number, match: number, recentActive = true): Status["progress"][number] {
  return { id, match, next: match + 1, state: "replicate", paused: false, recentActive };
}

test("leadership goes to the chosen primary or the longest log, never to this node, a learner or a silent node", () => {
  const progress = [peer(1, 9), peer(2, 7), peer(3, 8), peer(4, 9, false), peer(5, 9)];
  const others = [2, 3, 4];
  assert.equal(successorOf(progress, others, 2), 2);
  assert.equal(successorOf(progress, others, 4), 3);
  assert.equal(successorOf(progress, others, null), 3);
  assert.equal(successorOf([peer(1, 9), peer(4, 9, false)], others, 4), null);
});

test("a leader requests one leadership transfer and waits for it to finish", async () => {
  const asked: number[] = [];
  let role: Status["role"] = "leader";
  let pollsAfter = 0;
  const driver = {
    status: () => {
      // The other one takes a while.
      if (asked.length > 0 && ++pollsAfter === 3) role = "follower";
      // The rest of the status is not read.
      return { role, config, progress: [peer(1, 9), peer(2, 9)] } as unknown as Status;
    },
    transferLeadership: (to: number) => void asked.push(to),
  };
  await passLeadership(systemClock, driver, { selfId: 1, primary: 2, timeoutMs: 60_000 });
  assert.deepEqual([role, asked], ["follower", [2]]);
  await passLeadership(systemClock, driver, { selfId: 1, primary: 2, timeoutMs: 60_000 });
  assert.deepEqual(asked, [2], "who follows has nothing to pass");
});

test("the agent of a dead server runs until its work is done or its successor wants the lock", async () => {
  const lock = { wanted: false };
  let polls = 0;
  await keepRunning(systemClock, lock, { isDone: () => ++polls === 3, timeoutMs: 60_000 });
  assert.equal(polls, 3);
  polls = 0;
  const isDone = () => {
    polls += 1;
    lock.wanted = polls === 2;
    return false;
  };
  await keepRunning(systemClock, lock, { isDone, timeoutMs: 60_000 });
  assert.equal(polls, 2);
});
