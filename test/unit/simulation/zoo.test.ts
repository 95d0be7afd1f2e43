// The simulator detects every known bug, with a schedule that passes without the bug.
// @tier release
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import type { Scenario } from "../../../simulation/scenarios/script.js";
import { hunt, runMutant } from "../../../simulation/zoo/hunt.js";
import { mutants } from "../../../simulation/zoo/index.js";
import { applyPatch, PatchError, patchedSources } from "../../../simulation/zoo/patched-tree.js";
import { records } from "../../../simulation/zoo/records.js";
import { test } from "../../support/eager-test.js";

const patch = { file: "x.js", find: "if (a > b)", replace: "if (a >= b)" };

test("a patch must match everything but white space", () => {
  assert.equal(applyPatch("if (a >\n   b) f();", patch), "if (a >= b) f();");
  assert.equal(applyPatch("f($1, [x]);", { ...patch, find: "f($1, [x])", replace: "$&g()" }), "$&g();");
});

test("a change that fits nowhere, or twice, is refused", () => {
  assert.throws(() => applyPatch("if (a < b)", patch), PatchError);
  assert.throws(() => applyPatch("if (a > b) if (a > b)", patch), PatchError);
});

test("a change of a file that the program does not use is refused", () => {
  const elsewhere = { ...patch, file: "src/app/cli-main.js" };
  assert.throws(() => patchedSources([elsewhere]), PatchError);
});

/** No agent mutant should need more than 25 schedules on average. */
const searchLimit = 500;

for (const mutant of mutants.filter(({ stack }) => stack === "raft")) {
  test(`the simulator detects ${mutant.name}: ${mutant.text}`, async () => {
    const hint = `no recorded seed kills it; run npm run zoo -- --refresh --only ${mutant.name}`;
    const { seed, code } = records[mutant.name] ?? assert.fail(hint);
    assert.equal((await hunt(mutant, seed, 1))?.code, code, hint);
  });
}
for (const mutant of mutants.filter(({ stack }) => stack !== "raft")) {
  test(`the simulator detects ${mutant.name}: ${mutant.text}`, async () => {
    const kill = await hunt(mutant, 1, searchLimit);
    assert.ok(kill, `it survived ${searchLimit} schedules`);
    assert.notEqual(kill.code, "threw", "the patched code throws instead of breaking an invariant");
    console.log(`${mutant.name}: ${kill.code} with seed ${kill.seed}`);
  });
}

test("a search fails if its schedule also fails on the unmodified code", async () => {
  const scenario: Scenario = { name: "", text: "", run: async (script) => script.expect(false, "a miracle") };
  await assert.rejects(hunt({ ...mutants.at(-1)!, scenario }, 1, 1), /the unmodified code fails too: .*a miracle/);
});

test("a mutant does not affect later schedules", async () => {
  const mutant = mutants[0]!;
  const schedule = { seed: 1, nodes: 3 };
  assert.equal((await runMutant(mutant, schedule)).violation?.code, "vote-before-sync");
  assert.equal((await runMutant({ ...mutant, patches: [] }, schedule)).violation, null);
});

const zoo = fileURLToPath(new URL("../../../simulation/zoo.js", import.meta.url));
const run = (...args: string[]): string => execFileSync(process.execPath, [zoo, ...args], { encoding: "utf8" });

test("the command names the check that killed a mutant", () => {
  assert.match(run("--only", "split-hard-state", "--seed", "1"), /vote-before-sync after \d+ schedules/);
});

test("the command ends with exit status 1 when a mutant survives", () => {
  const args = ["--only", "commit-beyond-match", "--seed", "1", "--limit", "1"];
  assert.throws(
    () => run(...args),
    (error: { status?: number; stdout?: string }) => error.status === 1 && /SURVIVED/.test(error.stdout ?? ""),
  );
});

test("--only with an unknown name exits with status 2", () => {
  assert.throws(
    () => run("--only", "unicorn"),
    (error: { status?: number }) => error.status === 2,
  );
});
