// @long

import assert from "node:assert/strict";
import { Marks } from "../../../simulation/engine/marks.js";
import { simulate } from "../../../simulation/schedule/simulate.js";
import { crashes } from "../../../simulation/zoo/crashes.js";
import { test } from "../../support/eager-test.js";

test("real agents keep the commits of a crashed primary in the schedules that kill the crash mutants", async () => {
  const total = new Marks();
  const hasWaited = () => total.get("crashKeptCommits") > 0;
  for (const { name, knobs = {}, set = {} } of crashes) {
    for (let seed = 1; seed <= 5 || (!hasWaited() && seed <= 100); seed++) {
      const { violation, marks } = await simulate({ seed, nodes: 3, stack: "agent", clusterKnobs: knobs, set });
      assert.equal(violation, null, `${name}, seed ${seed}: ${violation?.message}`);
      total.add(marks);
    }
  }
  assert.ok(hasWaited(), "no crashed primary was waited for");
});
