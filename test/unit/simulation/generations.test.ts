// @tier release
import assert from "node:assert/strict";
import { test } from "node:test";
import { failingScenario, failureReport } from "../../../simulation/runner/report.js";
import { interruptedGenerations } from "../../../simulation/scenarios/generations.js";

for (const [index, scenario] of interruptedGenerations.entries()) {
  test(`${scenario.name}: ${scenario.text}`, async () => {
    const report = await failureReport(failingScenario(scenario, index + 1));
    if (report !== undefined) assert.fail(report);
  });
}
