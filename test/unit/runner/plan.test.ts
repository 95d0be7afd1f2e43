import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { jobsOf, majors } from "../../runner/plan.js";
import { unexpectedSkips } from "../../runner/skips.js";

const runs = (file: string, source = "") => jobsOf(file, source, 15).map(({ tier, major }) => `${tier} ${major}`);
const file = "test/integration/x.test.ts";

test("a unit test is in the quick tier unless it says otherwise", () => {
  assert.deepEqual(runs("test/unit/x.test.ts"), ["quick null"]);
  assert.deepEqual(runs("test/unit/x.test.ts", "// @tier release"), ["release null"]);
});

test("an integration test runs once on each version that it lists", () => {
  assert.deepEqual(runs(file, "// @postgres 13 installed 15"), ["release 13", "release 15"]);
  assert.deepEqual(runs(file, "// @tier quick\n// @postgres 13 15 18"), ["quick 15", "release 13", "release 18"]);
});

test("the first run of a file is whole, and the others are repeats", () => {
  const whole = (source: string) => jobsOf(file, source, 15).flatMap(({ major, isRepeat }) => (isRepeat ? [] : major));
  assert.equal(whole("").length, 1);
  assert.deepEqual(whole("// @postgres 17 13 15"), [17]);
  assert.deepEqual(whole("// @tier quick\n// @postgres 13 18"), [15]);
});

test("an invalid line is refused with the name of its file", () => {
  for (const line of ["@postgres 12", "@postgres", "@tier slow", "@long 3", "@quick"]) {
    assert.throws(() => runs(file, `// ${line}`), /x\.test\.ts: invalid line/, line);
  }
});

test("each supported version runs at least ten of the integration test files", () => {
  const jobs = readdirSync("test/integration", { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".test.ts"))
    .map((name) => `test/integration/${name}`)
    .flatMap((path) => jobsOf(path, readFileSync(path, "utf8"), 15));
  for (const major of majors) assert(jobs.filter((job) => job.major === major).length >= 10, `PostgreSQL ${major}`);
});

test("a skipped test is excused only by the list, or by a run on another version", () => {
  const skipped = { file, test: "t", status: "skipped" } as const;
  assert.deepEqual(unexpectedSkips([skipped, { file, test: "other", status: "passed" }], []), [skipped]);
  assert.deepEqual(unexpectedSkips([skipped, { file: "other", test: "t", status: "passed" }], []), [skipped]);
  assert.deepEqual(unexpectedSkips([skipped, { ...skipped, status: "passed" }], []), []);
  assert.deepEqual(unexpectedSkips([skipped], [{ file, test: "t", reason: "" }]), []);
});
