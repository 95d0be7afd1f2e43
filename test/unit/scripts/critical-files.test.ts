import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";

const lint: {
  parseCriticalFiles(page: string, root: string): Record<string, string[]>;
  criticalProblems(tree: Map<string, { text: string }>, files: string[], root: string): string[];
} = await import(pathToFileURL("scripts/lint/critical-files.mjs").href);

const problemsOf = (text: string, listed: string[] = []) =>
  lint.criticalProblems(new Map([["agent/jobs.ts", { text }]]), listed, ".").join();

test("the list keeps the page's order, and a star stands for the files that no row names", () => {
  const page =
    "## Critical files\n### One\n| Why? | `src/control/durability` | `*` |\n### Two\n| | `src/control/durability` | `rules` |\n";
  assert.deepEqual(
    lint.parseCriticalFiles(`${page}| | \`extension\` | \`hooks.c\` |\n## Other\n| | \`src\` | \`x\` |\n`, "."),
    {
      one: ["src/control/durability/inherited-list.ts", "src/control/durability/mode.ts"],
      two: ["src/control/durability/rules.ts", "extension/hooks.c"],
    },
  );
});

test("only a listed file may move the primary role, change the lease or delete a user's data", () => {
  const powers = ['submit({ type: "grant", token });', "await server.promote(1);", 'removeTree(join(a, b), "asked");'];
  for (const text of powers) {
    assert.match(problemsOf(text), /is not listed in docs\/internals\/architecture.md/, text);
    assert.equal(problemsOf(text, ["src/agent/jobs.ts"]), "");
  }
  assert.equal(problemsOf('removeTree(scratch, "own");'), "");
});

test("no file may remove a directory recursively by itself", () => {
  for (const text of ["rmSync(path, {\n recursive: true });", "await rm(a, { recursive });", 'run("rm", "-rf", a);'])
    assert.match(problemsOf(text, ["src/agent/jobs.ts"]), /use src\/storage\/deletion.ts/, text);
  assert.equal(problemsOf("rmSync(file);\nmkdirSync(path, { recursive: true });"), "");
});

test("a listed file must exist", () => {
  assert.match(problemsOf("", ["src/agent/gone.ts"]), /src\/agent\/gone.ts does not exist/);
});
