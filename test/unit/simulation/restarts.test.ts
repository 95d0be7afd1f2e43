// @long

import assert from "node:assert/strict";
import { Marks } from "../../../simulation/engine/marks.js";
import { simulate } from "../../../simulation/schedule/simulate.js";
import { restartSchedules } from "../../../simulation/zoo/restarts.js";
import { test } from "../../support/eager-test.js";

const expected = {
  restarts: ["restartedInPlace", "restartedAfterFailover", "crashAfterClaim", "survivor:start", "survivor:rejoin"],
  rollbacks: ["permitRolledBack"],
  maintenance: ["voteSurrendered", "writableAsOnlyVoter"],
} as const;

for (const name of ["restarts", "rollbacks", "maintenance"] as const) {
  test(`real agents keep every guarantee in schedules with ${name}`, async () => {
    const marks = new Marks();
    const missing = () => expected[name].filter((mark) => !(Reflect.get(marks, mark) > 0));
    for (let seed = 1; seed <= 500 && missing().length > 0; seed++) {
      const result = await simulate({ seed, nodes: 3, stack: "agent", clusterKnobs: restartSchedules[name] });
      assert.equal(result.violation, null, `seed ${seed}: ${result.violation?.message}`);
      marks.add(result.marks);
    }
    assert.deepEqual(missing(), []);
  });
}
