// Schedules that have exposed a bug, replayed on the unmodified code.
import assert from "node:assert/strict";
import { test } from "node:test";
import { recordedSeeds } from "../../../simulation/runner/recorded-seeds.js";
import { failing, failureReport } from "../../../simulation/runner/report.js";
import { simulate } from "../../../simulation/schedule/simulate.js";

const schedules = recordedSeeds();
assert(schedules.length > 0);

for (const { seed, nodes, stack } of schedules) {
  test(`seed ${seed} of the ${stack} stack on ${nodes} nodes breaks no invariant`, async () => {
    const { violation } = await simulate({ seed, nodes, stack });
    if (violation !== null) assert.fail(await failureReport(failing(seed, nodes, stack)));
  });
}
