// @tier release
import assert from "node:assert/strict";
import { failingScenario, failureReport } from "../../../simulation/runner/report.js";
import { interruptedRotations, interruptedSecurings } from "../../../simulation/scenarios/rotation.js";
import { test } from "../../support/eager-test.js";

for (const [index, scenario] of [...interruptedRotations, ...interruptedSecurings].entries()) {
  test(`${scenario.name}: ${scenario.text}`, async () => {
    const report = await failureReport(failingScenario(scenario, index + 1));
    if (report !== undefined) assert.fail(report);
  });
}
