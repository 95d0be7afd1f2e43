// Comments cite each entry of docs/internals/invariants.md where it is enforced and where it is tested.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { excuses } from "../../../simulation/checks/promise/excuses.js";

const root = fileURLToPath(new URL("../../../..", import.meta.url));
const page = readFileSync(join(root, "docs/internals/invariants.md"), "utf8");
const names = [...page.matchAll(/^\| `([^`]+)` \|/gm)].map(([, name = ""]) => name);

/** A name has a hyphen, which tells a citation from other uses of the word. A comment may wrap before the name. */
const citation = /\b[Ii]nvariant[\s*/`]+([a-z]+(?:-[a-z]+)+)/g;

function citationsIn(...folders: string[]): Array<{ name: string; file: string }> {
  return folders
    .flatMap((folder) => readdirSync(join(root, folder), { recursive: true }).map((file) => `${folder}/${file}`))
    .filter((file) => /\.(ts|c|h|md)$/.test(file))
    .flatMap((file) => {
      const found = readFileSync(join(root, file), "utf8").matchAll(citation);
      return [...found].map(([, name = ""]) => ({ name, file }));
    });
}

const enforcing = citationsIn("src", "extension");
const testing = citationsIn("test", "simulation");
const uncitedIn = (citations: typeof enforcing) => names.filter((name) => !citations.some((one) => one.name === name));

test("the page names each of its invariants once", () => {
  assert.notEqual(names.length, 0);
  assert.deepEqual(names, [...new Set(names)]);
});

test("every invariant is cited where it is enforced", () => {
  assert.deepEqual(uncitedIn(enforcing), []);
});

test("every invariant is cited in a test or in the simulator", () => {
  assert.deepEqual(uncitedIn(testing), []);
});

test("every citation names an invariant of the page", () => {
  const unknown = [...enforcing, ...testing, ...citationsIn("docs")].filter(({ name }) => !names.includes(name));
  assert.deepEqual(unknown, []);
});

test("every excuse of the simulator and the chaos test quotes the guarantees", () => {
  const text = readFileSync(join(root, "docs/concepts/guarantees.md"), "utf8").replace(/\s+/g, " ");
  const unquoted = Object.entries(excuses).filter(([, { guarantee }]) => !text.includes(guarantee));
  assert.deepEqual(unquoted, []);
});
