import assert from "node:assert/strict";
import { test } from "node:test";
import { jobsOf, majors } from "../../runner/plan.js";
import { readSuite } from "../../runner/select.js";
import { isExpectedSkip } from "../../runner/skips.js";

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
  for (const line of ["@postgres 12", "@postgres", "@tier slow", "@long 3", "@common 1", "@quick"]) {
    assert.throws(() => runs(file, `// ${line}`), /x\.test\.ts: invalid line/, line);
  }
});

test("each supported version runs at least ten of the integration test files", () => {
  const jobs = readSuite(15);
  for (const major of majors) assert(jobs.filter((job) => job.major === major).length >= 10, `PostgreSQL ${major}`);
});

test("the common part has the quick tier, and the first run of a marked file or of one with single servers", () => {
  const common = (path: string, source: string) => jobsOf(path, source, 15).map(({ isCommon }) => isCommon);
  assert.deepEqual(common(file, "// @postgres 13 18"), [false, false]);
  assert.deepEqual(common(file, "// @common\n// @postgres 13 18"), [true, false]);
  assert.deepEqual(common(file, "// @tier quick\n// @postgres 13"), [true, false]);
  assert.deepEqual(common("test/integration/prepare/x.test.ts", "// @postgres 13 18"), [true, false]);
  assert.deepEqual(common("test/unit/x.test.ts", "// @tier release"), [false]);
});

test("a skip is expected if the list has the test, or if its file also runs on the version that it needs", () => {
  const suite = [...jobsOf(file, "// @postgres 14 17", 15), ...jobsOf("other", "// @postgres 18", 15)];
  const isExpected = (detail: string, listed = "another") =>
    isExpectedSkip({ file, test: "t", detail }, suite, [{ file, test: listed, reason: "" }]);
  assert.equal(isExpected("needs PostgreSQL 17"), true);
  assert.equal(isExpected("needs PostgreSQL 18"), false);
  assert.equal(isExpected("NOT TESTED: pgbouncer is missing"), false);
  assert.equal(isExpected("", "t"), true);
});
