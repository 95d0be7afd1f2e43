import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { parse } from "yaml";
import { type Job, jobsOf, majors, nameOf } from "../../runner/plan.js";
import { readSeconds, readShares, recordedSeconds, sharesOf } from "../../runner/records.js";
import { keepAffected, readSuite } from "../../runner/select.js";
import { dealShares } from "../../runner/shares.js";

/** Together they fill the time that docs/contributing/testing.md states. Do not raise them. */
const mostSeconds = { common: 1850, share: 1900 };

const suite = readSuite(15);
const shares = sharesOf(suite);
const runner = fileURLToPath(new URL("../../runner/main.js", import.meta.url));
const list = (...options: string[]) =>
  execFileSync(process.execPath, [runner, "--list", ...options], { encoding: "utf8" })
    .trim()
    .split("\n");

test("the quick tier, the rest of the common part and the shares together contain every run once", () => {
  const parts = [["--common"], ...Object.keys(readShares()).map((share) => ["--share", share])];
  const runs = [...list("--tier", "quick"), ...parts.flatMap((part) => list("--tier", "release", ...part))];
  assert.deepEqual(runs.sort(), list().sort());
});

test(".ci/share names a share, which runs together with the common part", () => {
  const share = readFileSync(".ci/share", "utf8").trim();
  const parts = list("--common", "--share", share).map((line) => /common|share \d+/.exec(line)?.[0]);
  assert.deepEqual([...new Set(parts)].sort(), ["common", `share ${share}`]);
});

test("the workflow runs the common part and every share", () => {
  const { jobs } = parse(readFileSync(".github/workflows/release.yml", "utf8"));
  assert.deepEqual(jobs.test.strategy.matrix.part, ["common", ...Object.keys(readShares()).map((n) => `share ${n}`)]);
});

test("a share that does not exist is refused", () => {
  const { status, stderr } = spawnSync(process.execPath, [runner, "--share", "0"], { encoding: "utf8" });
  assert.equal(status, 2);
  assert.match(stderr, /--share/);
});

test("every integration test has a recorded time, and every run outside the common part a recorded share", () => {
  const hint = "run npm run tests -- --record-costs FILE for each new or changed file";
  const recorded = readSeconds();
  const unmeasured = suite.filter((job) => job.major !== null && recorded[nameOf(job)] === undefined);
  assert.deepEqual(unmeasured.map(nameOf), [], hint);
  const listed = Object.values(readShares()).flat();
  assert.deepEqual(listed.sort(), shares.flat().map(nameOf).sort(), hint);
});

test("the common part and each share stay within their CPU time", () => {
  const secondsOf = recordedSeconds();
  const expectWithin = (what: string, jobs: Job[], most: number) => {
    const seconds = jobs.reduce((sum, job) => sum + secondsOf(nameOf(job)), 0);
    assert(seconds <= most, `${what} takes ${seconds} s, and may take ${most}; move or delete a test, or add a share`);
  };
  const common = suite.filter(({ isCommon }) => isCommon);
  expectWithin("the common part", common, mostSeconds.common);
  for (const [index, jobs] of shares.entries()) expectWithin(`share ${index + 1}`, jobs, mostSeconds.share);
});

test("each share samples every version, and every folder that has enough runs", () => {
  const folders = shares.flat().map(({ file }) => dirname(file));
  const large = [...new Set(folders)].filter((folder) => folders.filter((f) => f === folder).length >= shares.length);
  const missing = shares.flatMap((jobs, index) =>
    [
      ...majors.filter((major) => !jobs.some((job) => job.major === major)),
      ...large.filter((folder) => !jobs.some(({ file }) => dirname(file) === folder)),
    ].map((what) => `share ${index + 1} has no run of ${what}`),
  );
  assert.deepEqual(missing, []);
});

test("the common part has the upgrade from the previous release, and from no other", () => {
  const [, previous] = readFileSync("CHANGELOG.md", "utf8").match(/(?<=^## )[\d.]+/gm) ?? [];
  const upgrades = suite.filter(({ file, isCommon }) => isCommon && file.includes("/upgrade/from-"));
  assert.deepEqual(upgrades.map(nameOf), [`test/integration/upgrade/from-${previous}.test.ts`]);
});

const deal = (sources: Record<string, string>, listed: string[][], seconds: Record<string, number> = {}) => {
  const jobs = Object.entries(sources).flatMap(([file, source]) => jobsOf(file, source, 15));
  return dealShares(jobs, listed, (name) => seconds[name] ?? 1).map((share) => share.map(nameOf));
};

test("a listed run keeps its share, unless it is gone or has entered the common part", () => {
  const sources = { "x/a": "", "x/b": "", "x/c": "// @common", "x/new": "" };
  assert.deepEqual(
    deal(sources, [
      ["x/a", "x/b"],
      ["x/c", "x/gone"],
    ]),
    [["x/a", "x/b"], ["x/new"]],
  );
});

test("a new run goes to the share with the least of its file, then of its folder, and then the least work", () => {
  const seconds = { "y/long": 9 };
  const listed = [["x/a"], ["x/b", "y/long"]];
  const sources = { "x/a": "", "x/b": "", "y/long": "" };
  assert.deepEqual(deal({ ...sources, "x/a": "// @postgres 13 14" }, listed, seconds)[1]?.at(-1), "x/a on 14");
  assert.deepEqual(deal({ ...sources, "y/new": "" }, listed, { "x/a": 99 })[0]?.at(-1), "y/new");
  assert.deepEqual(deal({ ...sources, "z/new": "" }, listed, { "x/a": 99 })[1]?.at(-1), "z/new");
});

test("--changed runs an edited test on all its versions, and another chosen test on one", () => {
  const file = "test/integration/extension/lapse.test.ts";
  const versions = (changed: string) =>
    keepAffected(suite, [changed], 15).jobs.flatMap((job) => (job.file === file ? job.major : []));
  assert.deepEqual(versions(file), [13, 18, 19]);
  assert.deepEqual(versions("extension/fence/fence.c"), [15]);
});
