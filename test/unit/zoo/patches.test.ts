/** Quick, unlike the hunts: whoever changes code that a mutant changes, too, hears of it at once. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { mutants } from "../../../simulation/zoo/index.js";
import { patchedSources } from "../../../simulation/zoo/patched-tree.js";

test("the mutants' names are unique", () => {
  assert.equal(new Set(mutants.map(({ name }) => name)).size, mutants.length);
});

test("every mutant changes something, and fits the code as it is", () => {
  for (const { name, patches } of mutants) {
    assert.ok(patches.length > 0, `${name} changes nothing`);
    patchedSources(patches);
  }
});
