import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/process/system-clock.js";
import { NodeTasks, type NodeTasksOptions } from "../../../../src/agent/steps/node-tasks.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import { upgradePlan } from "../../../../src/features/upgrade/agent/plan.js";

test("a task's failure is given to every leader that asks, until the log shows that its step is retried", async () => {
  const choices = { primary: "a", standbys: [], droppedSlots: [], pauseLimitMs: 1, timeoutMs: 1 };
  let operation = newOperation(1, upgradePlan({ from: 15, to: 18, ...choices }), "ann", 0);
  let runs = 0;
  const tasks = new NodeTasks({
    clock: systemClock,
    log: { info: () => undefined },
    state: () => ({ operations: [operation] }),
    staging: { requireRoomFor: () => undefined, record: async () => undefined },
    runStepTask: () => Promise.reject(new Error(`run ${++runs}`)),
  } as unknown as NodeTasksOptions);
  const ask = async () => {
    const status = await tasks.request({
      step: { operation: 1, index: 0 },
      name: "work",
      input: {},
      isRollback: false,
    });
    return "failure" in status ? status.failure : assert.fail("the task has not failed");
  };
  const failure = await ask();
  assert.equal((await ask()).message, "run 1");
  operation = { ...operation, failure };
  assert.equal((await ask()).message, "run 2");
  assert.equal((await ask()).message, "run 3");
});
