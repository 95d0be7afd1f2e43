import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { breed, hunt } from "../../../simulation/zoo/hunt.js";
import { mutants } from "../../../simulation/zoo/index.js";
import { applyPatch, PatchError, patchedSources } from "../../../simulation/zoo/patched-tree.js";
import {
  docsTable,
  drawing,
  type Record,
  readDocs,
  readDrawn,
  readRecords,
  withTable,
} from "../../../simulation/zoo/records.js";

const refresh =
  "`npm run zoo -- --stale --refresh --docs` hunts those again that their recorded schedule does not kill";
/** Where a change of the product has made a recorded schedule another one: half of all hunts take a median at most. */
const depthOf = ({ median }: Record): number => Math.min(5000, 100 + 10 * median);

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
    assert.throws(() => patchedSources("simulation/engine/world.js", [elsewhere]), PatchError);
  });
});

describe("the checkers see known bugs", () => {
  const records = readRecords();

  test("in schedules that are drawn as they were for the recorded hunts", () => {
    assert.equal(readDrawn(), drawing(), `the simulator draws its schedules differently now: ${refresh}`);
  });

  for (const mutant of mutants) {
    const record = records.get(mutant.name);
    test(`${mutant.name}: ${mutant.text}`, async (context) => {
      assert.ok(record !== undefined, `no schedule is known that kills it: ${refresh}`);
      const prey = await breed(mutant);
      if ((await prey.run(record.seed, record.nodes)).violation !== null) return;
      context.diagnostic(`seed ${record.seed} does not kill it any more: ${refresh}`);
      const kill = await hunt(prey, record.seed + 1, depthOf(record));
      assert.notEqual(
        kill,
        null,
        `it survived ${depthOf(record)} schedules, its median is ${record.median}; ${refresh}`,
      );
    });
  }
});

describe("the table of docs/contributing/simulator.md", () => {
  test("is the one of the recorded hunts", () => {
    const docs = readDocs();
    assert.equal(docs, withTable(docs, docsTable(readRecords(), mutants)), "run `npm run zoo -- --hunts 0 --docs`");
  });
});

describe("the command line", () => {
  const zoo = fileURLToPath(new URL("../../../simulation/zoo.js", import.meta.url));
  const run = (...args: string[]): string => execFileSync(process.execPath, [zoo, ...args], { encoding: "utf8" });

  test("ends with a JSON line that says who was killed by what", () => {
    const output = run("--only", "vote-before-sync", "--hunts", "2", "--workers", "1", "--json");
    const { mutants: hunted, killed, table } = JSON.parse(output.trim().split("\n").at(-1) ?? "");
    assert.deepEqual([hunted, killed], [1, 1]);
    assert.equal(table[0].killedBy, "vote-before-sync");
  });

  test("ends with exit status 1 when a mutant survives", () => {
    const args = ["--only", "old-round-confirms", "--hunts", "1", "--limit", "1", "--json"];
    assert.throws(
      () => run(...args),
      (error: { status?: number; stdout?: string }) => error.status === 1 && /"killed":0/.test(error.stdout ?? ""),
    );
  });

  test("refuses a mutant that there is none of with exit status 2", () => {
    assert.throws(
      () => run("--only", "unicorn"),
      (error: { status?: number }) => error.status === 2,
    );
  });
});
