import assert from "node:assert/strict";
import { appendFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { accidentNames, planAccidents } from "../../chaos/accident-plan.js";
import { FullCopies } from "../../chaos/full-copies.js";
import { readOptions } from "../../chaos/options.js";
import { Totals } from "../../chaos/totals.js";

test("eight rounds cover every accident, and none combines a catalog lock with terminating backends", () => {
  for (let seed = 0; seed < 100; seed++) {
    const random = new Random(seed, 0);
    const totals = new Totals();
    for (let round = 0; round < 8; round++) {
      const { accidents } = planAccidents(random, accidentNames, 2, totals.faults);
      assert.equal(accidents.length, 2);
      assert.notDeepEqual(accidents, ["catalogLock", "backendsTerminated"]);
      for (const name of accidents) totals.addFault(name);
    }
    assert.deepEqual(Object.keys(totals.faults).sort(), [...accidentNames].sort());
  }
});

test("--only selects single accidents or the whole family", () => {
  const selected = (list: string) => {
    const options = readOptions(["--only", list]);
    return [options?.only, options?.accidents];
  };
  assert.deepEqual(selected("accidents"), [[], accidentNames]);
  assert.deepEqual(selected("hostDies,catalogLock"), [["hostDies"], ["catalogLock"]]);
});

test("each full copy is counted once, with its round and cause", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const node = { name: "a", logFile: join(directory, "log") };
  const copies = new FullCopies();
  await copies.collect([node], 1);
  appendFileSync(node.logFile, "LOG: ready\nwarning: full copy: WAL is missing\n");
  await copies.collect([node], 2);
  appendFileSync(node.logFile, "the full copy is complete\n");
  await copies.collect([node], 3);
  assert.deepEqual(copies.found, [{ round: 2, node: "a", cause: "WAL is missing" }]);
});
