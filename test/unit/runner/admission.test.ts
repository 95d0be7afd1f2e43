import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { runAdmitted } from "../../runner/admission.js";

/** Each job lasts for 20 turns of the event loop. Returns the order of the starts and the greatest number of running jobs. */
async function observe(idleCores: number, isLight = (_job: number) => false, most = 4) {
  const started: number[] = [];
  let [running, greatest] = [0, 0];
  const run = async (job: number) => {
    started.push(job);
    greatest = Math.max(greatest, ++running);
    for (let turn = 0; turn < 20; turn++) await nextTurn();
    running--;
  };
  await runAdmitted([1, 2, 3, 4, 5, 6], { least: 2, most, isLight }, run, () => nextTurn(idleCores));
  return { started, greatest, running };
}

test("a busy machine runs the least number of files at once", async () => {
  assert.deepEqual(await observe(0.1), { started: [1, 2, 3, 4, 5, 6], greatest: 2, running: 0 });
});

test("an idle machine runs more files, up to the limit", async () => {
  assert.deepEqual(await observe(1), { started: [1, 2, 3, 4, 5, 6], greatest: 4, running: 0 });
});

test("light files fill idle time before another cluster does, and may exceed the limit by one", async () => {
  assert.deepEqual(await observe(1, (job) => job > 4, 3), { started: [1, 2, 5, 6, 3, 4], greatest: 4, running: 0 });
});

test("half an idle core admits a light file, but not another cluster", async () => {
  assert.deepEqual(await observe(0.5, (job) => job === 6), { started: [1, 2, 6, 3, 4, 5], greatest: 3, running: 0 });
});

test("a light file waits for its turn on a busy machine", async () => {
  assert.deepEqual(await observe(0.1, (job) => job > 4), { started: [1, 2, 3, 4, 5, 6], greatest: 2, running: 0 });
});
