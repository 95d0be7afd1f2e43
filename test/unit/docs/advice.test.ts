// See "Advice" in docs/internals/deletions.md.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

const destructive = /\b(remove|delete|empty|wipe) (the|its|this|their) (whole |node's )?(data |state )?directory/i;

test("no message advises deleting a data or state directory", () => {
  const files = ["src", "extension"]
    .flatMap((root) => readdirSync(root, { recursive: true, encoding: "utf8" }).map((name) => `${root}/${name}`))
    .filter((path) => /\.(ts|c)$/.test(path));
  const found = files.flatMap((path) =>
    readFileSync(path, "utf8")
      .split("\n")
      .filter((line) => destructive.test(line) && !/^\s*(\/\/|\/?\*)/.test(line))
      .map((line) => `${path}: ${line.trim()}`),
  );
  assert.deepEqual(found, []);
});
