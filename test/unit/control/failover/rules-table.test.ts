/** docs/internals/failover-rules.md says where each rule is enforced and what tests it: whatever it names is there. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

/** The sources, whether this runs from them or from the build folder. */
function projectRoot(): string {
  let dir = import.meta.dirname;
  while (!existsSync(join(dir, "docs", "internals", "failover-rules.md"))) dir = dirname(dir);
  return dir;
}

const root = projectRoot();
const page = readFileSync(join(root, "docs", "internals", "failover-rules.md"), "utf8");
const rows = [...page.matchAll(/^\| F(\d+) \|(.*)\|(.*)\|(.*)\|$/gm)].map(([, rule, , enforced, tests]) => ({
  rule: Number(rule),
  enforced: (enforced as string).trim(),
  tests: (tests as string).trim(),
}));

function source(path: string): string {
  const file = join(root, path);
  assert.ok(existsSync(file), `${path} does not exist`);
  return readFileSync(file, "utf8");
}

test("every rule from F1 to F34 has its row, once, in order", () => {
  assert.deepEqual(
    rows.map(({ rule }) => rule),
    Array.from({ length: 34 }, (_, i) => i + 1),
  );
});

test("every place that enforces a rule exists, or the row says why there is none", () => {
  for (const { rule, enforced, tests } of rows) {
    if (enforced === "-") {
      assert.match(tests, /^not (enforced|applicable): /, `F${rule}`);
      continue;
    }
    const places = [...enforced.matchAll(/`((?:src|extension)\/[^`]+)` ([#\w]+)/g)];
    assert.equal(places.length, enforced.split("; ").length, `F${rule}: ${enforced}`);
    for (const [, file, name] of places) {
      assert.match(source(file as string), new RegExp(`(^|\\W)${name}\\W`), `F${rule}: no ${name} in ${file}`);
    }
  }
});

test("every test of a rule exists", () => {
  for (const { rule, enforced, tests } of rows) {
    if (enforced === "-") continue;
    const named = [...tests.matchAll(/`(test\/[^`]+\.test\.ts)` "([^"]+)"/g)];
    const counted = [...tests.matchAll(/`(test\/[^`]+\.test\.ts)` \(([1-9]\d*)\)/g)];
    assert.equal(named.length + counted.length, tests.split("; `").length, `F${rule}: ${tests}`);
    for (const [, file = "", count] of counted) {
      const names = source(file).match(/\(\s*["`]F\d[^:]*:/g) ?? [];
      const citing = names.filter((name) => new RegExp(`\\bF${rule}\\b`).test(name));
      assert.equal(citing.length, Number(count), `F${rule}: ${citing.length} tests in ${file} cite it, not ${count}`);
    }
    for (const [, file, name] of named) {
      assert.ok(source(file as string).includes(name as string), `F${rule}: no test "${name}" in ${file}`);
    }
  }
});

test("the tests named outside the tables exist", () => {
  const prose = page.slice(page.indexOf("## Qualifications")).replace(/\s+/g, " ");
  for (const [, file, name] of prose.matchAll(/`(test\/[^`]+\.test\.ts)` "([^"]+)"/g)) {
    assert.ok(source(file as string).includes(name as string), `no test "${name}" in ${file}`);
  }
});
