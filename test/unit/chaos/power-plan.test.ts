import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { readOptions } from "../../chaos/options.js";
import { familyOf } from "../../chaos/plan.js";
import { type OutageName, outageNames, planOutage } from "../../chaos/power-plan.js";

test("three outages hit the primary, two nodes and all nodes", () => {
  for (let seed = 0; seed < 50; seed++) {
    const random = new Random(seed, 0);
    const used: Partial<Record<OutageName, number>> = {};
    const hit = outageNames.map(() => {
      const { outage, victims } = planOutage(random, outageNames, { nodes: ["a", "b", "c"], primary: "b" }, used);
      used[outage] = 1;
      return [...new Set(victims.map(({ node }) => node))];
    });
    hit.sort((a, b) => a.length - b.length);
    assert.deepEqual([hit[0], hit[1]?.length, hit[2]], [["b"], 2, ["a", "b", "c"]]);
  }
});

test("every third round is an outage", () => {
  const families = [0, 1, 2, 3].map((round) => familyOf(round, { accidents: true, failures: true, outages: true }));
  assert.deepEqual(families, ["accidents", "failures", "outages", "accidents"]);
});

test("power failures are a default, except with --streams and --rotate", () => {
  const power = (...args: string[]) => {
    const options = readOptions(args);
    return [options?.outages.length, options?.only.includes("powerFails")];
  };
  assert.deepEqual(
    [power(), power("--streams"), power("--rotate")],
    [
      [3, true],
      [0, false],
      [0, false],
    ],
  );
  assert.throws(() => power("--streams", "--only", "outages"), /--only outages cannot be used with --streams/);
});
