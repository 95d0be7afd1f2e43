// The simulator detects every known bug. recorded-seeds.test.ts runs the same schedules without the bugs.
// @tier release
// @long
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { isKilledBy, runMutant } from "../../../simulation/zoo/hunt.js";
import { mutants } from "../../../simulation/zoo/index.js";
import { applyPatch, PatchError, patchedSources } from "../../../simulation/zoo/patched-tree.js";
import { records } from "../../../simulation/zoo/records.js";

describe("a mutant is the product's own code with one change", () => {
  const patch = { file: "x.js", find: "if (a > b)", replace: "if (a >= b)" };

  test("white space does not matter, everything else does", () => {
    assert.equal(applyPatch("if (a >\n   b) f();", patch), "if (a >= b) f();");
    assert.equal(applyPatch("f($1, [x]);", { ...patch, find: "f($1, [x])", replace: "$&g()" }), "$&g();");
  });

  test("a change that fits nowhere, or twice, is refused", () => {
    assert.throws(() => applyPatch("if (a < b)", patch), PatchError);
    assert.throws(() => applyPatch("if (a > b) if (a > b)", patch), PatchError);
  });

  test("a change of a file that the program does not use is refused", () => {
    const elsewhere = { ...patch, file: "src/cli/main.js" };
    assert.throws(() => patchedSources([elsewhere]), PatchError);
  });
});

describe("the simulator detects", () => {
  for (const mutant of mutants) {
    test(`${mutant.name}: ${mutant.text}`, async () => {
      const record = records[mutant.name];
      assert.ok(record, `no seed is recorded; run npm run zoo -- --refresh --only ${mutant.name}`);
      const hint = `the recorded seed no longer kills it; run npm run zoo -- --refresh --only ${mutant.name}`;
      assert.ok(await isKilledBy(mutant, record), hint);
    });
  }
});

test("a mutant does not affect later schedules", async () => {
  const mutant = mutants[0]!;
  const schedule = { seed: 1, nodes: 3 };
  assert.equal((await runMutant(mutant, schedule)).violation?.code, "vote-before-sync");
  assert.equal((await runMutant({ ...mutant, patches: [] }, schedule)).violation, null);
});

describe("the command line", () => {
  const zoo = fileURLToPath(new URL("../../../simulation/zoo.js", import.meta.url));
  const run = (...args: string[]): string => execFileSync(process.execPath, [zoo, ...args], { encoding: "utf8" });

  test("names the check that killed a mutant", () => {
    assert.match(run("--only", "split-hard-state", "--seed", "1"), /vote-before-sync after \d+ schedules/);
  });

  test("ends with exit status 1 when a mutant survives", () => {
    const args = ["--only", "commit-beyond-match", "--seed", "1", "--limit", "1"];
    assert.throws(
      () => run(...args),
      (error: { status?: number; stdout?: string }) => error.status === 1 && /SURVIVED/.test(error.stdout ?? ""),
    );
  });

  test("refuses a mutant that there is none of with exit status 2", () => {
    assert.throws(
      () => run("--only", "unicorn"),
      (error: { status?: number }) => error.status === 2,
    );
  });
});
