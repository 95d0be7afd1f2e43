// Schedules that have exposed a bug, replayed on the unmodified code.
// @long
import assert from "node:assert/strict";
import { test } from "node:test";
import { recordedSeeds } from "../../../simulation/runner/recorded-seeds.js";
import { failing, failureReport } from "../../../simulation/runner/report.js";
import { simulate } from "../../../simulation/schedule/simulate.js";
import { scheduleFor } from "../../../simulation/zoo/hunt.js";
import { mutants } from "../../../simulation/zoo/index.js";
import { records } from "../../../simulation/zoo/records.js";

const schedules = recordedSeeds();
assert(schedules.length > 0);

for (const { seed, nodes, stack } of schedules) {
  test(`seed ${seed} of the ${stack} stack on ${nodes} nodes breaks no invariant`, async () => {
    const { violation } = await simulate({ seed, nodes, stack });
    if (violation !== null) assert.fail(await failureReport(failing(seed, nodes, stack)));
  });
}

for (const mutant of mutants) {
  test(`the schedule that kills ${mutant.name} breaks no invariant`, async () => {
    const { seed, nodes } = records[mutant.name] ?? assert.fail("no seed is recorded; run npm run zoo -- --refresh");
    const { violation } = await simulate(scheduleFor(mutant, { seed, nodes }));
    assert.equal(violation && `${violation.code}: ${violation.message}`, null);
  });
}
