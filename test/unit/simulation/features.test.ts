// @long

import assert from "node:assert/strict";
import { failing, failureReport } from "../../../simulation/runner/report.js";
import { simulate } from "../../../simulation/schedule/simulate.js";
import { test } from "../../support/eager-test.js";

const events = ["siteLoss", "remoteFailover", "command:recordSlots", "drain", "command:configure"];

test("sites, a second cluster, slots, a pooler and configuration changes keep every guarantee together", async () => {
  let allMet = 0;
  for (let seed = 1; seed <= 16 || (allMet === 0 && seed <= 300); seed++) {
    const { violation, marks } = await simulate({ seed, nodes: 3, stack: "features" });
    if (violation !== null) assert.fail(await failureReport(failing(seed, 3, "features")));
    if (events.every((name) => marks.get(name) > 0)) allMet++;
  }
  assert(allMet > 0, `no schedule had all of these events: ${events.join(", ")}`);
});
