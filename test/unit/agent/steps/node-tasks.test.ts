import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { Staging, type StagingOptions } from "../../../../src/agent/generation/staging.js";
import { NodeTasks, type NodeTasksOptions } from "../../../../src/agent/steps/node-tasks.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import { upgradePlan } from "../../../../src/features/upgrade/agent/plan.js";

const choices = { primary: "a", standbys: [], droppedSlots: [], pauseLimitMs: 1, timeoutMs: 1 };

test("a restarted agent repeats the result of a task that has staged data, and leaves the data alone", async () => {
  const operation = newOperation(1, upgradePlan({ from: 15, to: 18, ...choices }), "ann", 0);
  const files = new Map<string, string>();
  let runs = 0;
  const askNewAgent = async (name: string) => {
    const context = { clock: systemClock, log: { info: () => undefined }, state: () => ({ operations: [operation] }) };
    const store = { readFile: files.get.bind(files), writeFile: files.set.bind(files) };
    const staging = new Staging({
      ...context,
      store,
      periodic: { wake: () => undefined },
    } as unknown as StagingOptions);
    await staging.load();
    const runStepTask = async () => ({ run: ++runs });
    const tasks = new NodeTasks({ ...context, staging, runStepTask } as unknown as NodeTasksOptions);
    return tasks.request({ step: { operation: 1, index: 0 }, name, input: {}, isRollback: false });
  };
  assert.deepEqual(await askNewAgent("stage"), { result: { run: 1 } });
  assert.deepEqual(await askNewAgent("stage"), { result: { run: 1 } });
  assert.deepEqual(await askNewAgent("verify"), { result: { run: 2 } });
});

test("a task's failure is given to every leader that asks, until the log shows that its step is retried", async () => {
  let operation = newOperation(1, upgradePlan({ from: 15, to: 18, ...choices }), "ann", 0);
  let runs = 0;
  const tasks = new NodeTasks({
    clock: systemClock,
    log: { info: () => undefined },
    state: () => ({ operations: [operation] }),
    staging: { requireRoomFor: () => undefined, record: async () => undefined, keptResult: () => undefined },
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
