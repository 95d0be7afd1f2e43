import assert from "node:assert/strict";
import { test } from "node:test";
import { runSchedule } from "../../../simulation/engine/world.js";

/** Where the hunt for each begins; schedules that are drawn differently only make it longer. */
const marks: ReadonlyArray<readonly [mark: string, seed: number]> = [
  ["primaryWithoutAgent", 15],
  ["fencedWithoutAgent", 8],
  ["dataLost", 77],
  ["dataRolledBack", 1448],
  ["replacedWithData", 8],
  ["replacedEmpty", 54],
  ["witnessReplaced", 54],
  ["adoptedBeside", 177],
];
const limit = 300;

for (const [mark, first] of marks) {
  test(`disks of the whole stack: ${mark}, and every promise is kept`, () => {
    for (let seed = first; seed < first + limit; seed++) {
      const result = runSchedule({ seed, nodes: 3, stack: "whole" });
      assert.equal(result.violation, null, `seed ${seed}: ${result.violation?.message}`);
      if ((Object.entries(result.marks).find(([name]) => name === mark)?.[1] ?? 0) > 0) return;
    }
    assert.fail(`${mark} in none of ${limit} schedules`);
  });
}

test("a schedule that does not draw disk faults loses no disk, whatever Raft's own knobs say", () => {
  let exposed = 0;
  for (let seed = 1; seed <= 60; seed++) {
    const { knobs, layerKnobs, marks } = runSchedule({ seed, nodes: 3, stack: "whole" });
    if (layerKnobs.diskFaults === true) continue;
    if (knobs.damageChance + knobs.diskLossChance > 0) exposed++;
    assert.equal(marks.diskLost + marks.damageRefused + marks.diskRolledBack, 0, `seed ${seed}`);
  }
  assert.ok(exposed > 0);
});
