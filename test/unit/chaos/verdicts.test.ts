import assert from "node:assert/strict";
import { test } from "node:test";
import type { LastingName } from "../../chaos/doctor/plan.js";
import { Verdicts } from "../../chaos/doctor/verdicts.js";

function verdictsOf(...rounds: Array<[ready: boolean, worked: boolean, ...faults: LastingName[]]>): Verdicts {
  const verdicts = new Verdicts();
  for (const [index, [ready, worked, ...faults]] of rounds.entries()) {
    verdicts.add({
      round: index + 1,
      faults,
      description: faults.join("; "),
      verdict: { node: "b", ready, summary: "the summary" },
      takeover: { worked, detail: "the detail" },
    });
  }
  return verdicts;
}

test("each round counts once in the totals, and once for each of its faults", () => {
  const { byFault, falseVerdicts, ...all } = verdictsOf(
    [true, true, "none"],
    [true, false, "nofailover", "undialable"],
    [false, false, "nofailover", "nofailover"],
    [false, true, "undialable"],
    [true, true, "none"],
  ).result;
  assert.deepEqual(all, { trueReady: 2, falseReady: 1, trueAlarms: 1, falseAlarms: 1 });
  assert.deepEqual(byFault, {
    none: { trueReady: 2, falseReady: 0, trueAlarms: 0, falseAlarms: 0 },
    nofailover: { trueReady: 0, falseReady: 1, trueAlarms: 1, falseAlarms: 0 },
    undialable: { trueReady: 0, falseReady: 1, trueAlarms: 0, falseAlarms: 1 },
  });
  assert.deepEqual(
    falseVerdicts.map(({ round }) => round),
    [2, 4],
  );
});

test('a false "would work" fails the run, and a false alarm does not', () => {
  assert.deepEqual(verdictsOf([false, true, "partition"], [false, false, "hostDown"]).errors, []);
  assert.deepEqual(verdictsOf([true, true, "none"], [true, false, "fullDisk"]).errors, [
    'false "would work" in round 2',
  ]);
});

test("the summary has a row for each fault, and explains each false verdict", () => {
  const text = verdictsOf([true, true, "none"], [false, true, "partition"]).describe();
  assert.match(text, /^partition +0 +0 +0 +1\nall 2 rounds +1 +0 +0 +1$/m);
  assert.match(text, /round 2: partition\n {2}false alarm: doctor on b said "the summary"; the detail$/);
});
