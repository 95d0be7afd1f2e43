// Runs test files, each on the PostgreSQL versions that plan.ts assigns to it. Nothing is retried.
import { execFileSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { integer, runProgram, UsageError } from "../../simulation/runner/arguments.js";
import { major as installed, pgConfigPath, temporaryDirectory } from "../harness/installation.js";
import { runAdmitted } from "./admission.js";
import { type Cost, describeCost, describeCostliest } from "./costs.js";
import { describeJob, experimentalMajor, type Job, majors, nameOf, startsSingleServers, tiers } from "./plan.js";
import { readShares, record, sharesOf } from "./records.js";
import type { Result } from "./reporter.js";
import { type RunOptions, runFile } from "./run-file.js";
import { keepAffected, keepParts, onceOn, readSuite } from "./select.js";
import { isExpectedSkip } from "./skips.js";
import { testFiles } from "./test-files.js";
import { changedSince } from "./work-tree.js";

const usage = `usage: npm run tests -- [options] [FILE or FOLDER]...
  --tier NAME     only this tier: ${tiers.join(" or ")}
  --common        only the common part, which CI always runs, and any share that is named
  --share N       only this share of the rest; can be repeated
  --changed REF   only the files that tell most about the changes since this commit, in about ten minutes
  --name PATTERN  only the tests whose names match this regular expression; give their file too
  --postgres N    run each integration test once, on this major version
  --jobs N        files at a time (default: one per core, and up to two more while there is time for them)
  --no-skips      fail if a test is skipped that test/runner/skips.ts does not list
  --record-costs  record the CPU time of what ran, and the share of each new run
  --list          print what would run`;

type Outcome = Result & { readonly job: Job; readonly cost: Cost; readonly isCpuPartial: boolean };

const costliestFiles = 10;

function expectedPgConfig(major: number): string {
  if (major === installed) return pgConfigPath;
  return execFileSync("scripts/servers.sh", ["--where", String(major)], { encoding: "utf8" }).trim();
}

function pgConfigOf(major: number): string {
  const path = expectedPgConfig(major);
  if (major !== installed && !existsSync(path))
    throw new UsageError(`PostgreSQL ${major} is not installed; run scripts/servers.sh`);
  return path;
}

const isLight = ({ file }: Job) => startsSingleServers(file);

async function run(job: Job, choices: RunOptions): Promise<Outcome[]> {
  const name = job.file.replace(/\.test\.ts$/, "");
  const logFile = `build/logs/${name}${job.major === null ? "" : `-${job.major}`}.log`;
  const options = { ...choices, isRepeat: job.isRepeat };
  const { results, output, cost, isCpuPartial } = await runFile(`build/${name}.test.js`, logFile, options);
  const failures = results.filter(({ status }) => status === "failed");
  const verdict = failures.length === 0 ? "ok    " : "FAILED";
  console.log(`${verdict} ${describeCost(cost)}  ${describeJob(job)} (${results.length})`);
  for (const { test, detail } of failures) console.log(`\nnot ok: ${test}\n${detail}`);
  if (failures.length > 0) console.log(`---- the end of ${logFile} ----\n${output.slice(-4000)}\n`);
  return results.map((result) => ({ ...result, job, cost, isCpuPartial }));
}

async function runAll(jobs: readonly Job[], concurrency?: number, namePattern?: string): Promise<Outcome[]> {
  const versions = new Set(jobs.flatMap(({ major }) => major ?? []));
  const pgConfigs = new Map<number | null, string>([...versions].map((major) => [major, pgConfigOf(major)]));
  const outcomes: Outcome[] = [];
  // The release tier's unit tests have no deadlines, so they can use the time in which the other tests wait. The quick tier
  // must also end on a machine that has no such time.
  const isBackground = ({ major, tier }: Job) => major === null && tier === "release" && versions.size > 0;
  const drain = (queue: Job[], least: number, most = least) => {
    queue.sort((a, b) => Number(b.long) - Number(a.long));
    return runAdmitted(queue, { least, most, ...(most > least && { isLight }) }, async (job) => {
      outcomes.push(
        ...(await run(job, { pgConfig: pgConfigs.get(job.major), isBackground: isBackground(job), namePattern })),
      );
    });
  };
  const cores = availableParallelism();
  const foreground = jobs.filter((job) => !isBackground(job));
  const sharing = (isUnit: boolean) => foreground.filter(({ major, alone }) => !alone && (major === null) === isUnit);
  const background = drain(jobs.filter(isBackground), concurrency ?? cores);
  // Unit tests also wait, for timers and for the disk.
  await drain(sharing(true), concurrency ?? cores + 1);
  await drain(
    foreground.filter(({ alone }) => alone),
    1,
  );
  await drain(sharing(false), concurrency ?? cores, concurrency ?? cores + 1);
  await background;
  return outcomes;
}

/** Failures come last, with the start of their errors, because a CI log may be cut to its end. */
function summarize(outcomes: readonly Outcome[], suite: readonly Job[], noSkips: boolean, seconds: number): boolean {
  const costs = new Map(outcomes.map(({ job, cost }) => [describeJob(job), cost]));
  if (costs.size > costliestFiles)
    console.log(["\ncostliest:", ...describeCostliest(costs, costliestFiles)].join("\n"));
  const withStatus = (wanted: Result["status"]) => outcomes.filter(({ status }) => status === wanted);
  const failed = withStatus("failed");
  const skipped = withStatus("skipped").filter(
    ({ job, test, detail }) => !isExpectedSkip({ file: job.file, test, detail }, suite),
  );
  for (const { job, test, detail } of skipped) console.log(`skipped: ${describeJob(job)}: ${test} (${detail})`);
  for (const { job, test, detail } of failed) {
    const [error = ""] = detail.split("\n---- the end of ");
    const lines = error.split("\n").filter((line) => line.trim() !== "" && !/^\s+at .*node:/.test(line));
    console.log(`failed: ${describeJob(job)}: ${test}\n    ${lines.join(" ").replace(/\s+/g, " ").slice(0, 700)}`);
  }
  console.log(
    `${withStatus("passed").length} passed, ${failed.length} failed, ${withStatus("skipped").length} skipped ` +
      `(${skipped.length} unexpectedly) in ${(seconds / 60).toFixed(1)} minutes`,
  );
  return failed.length === 0 && !(noSkips && skipped.length > 0);
}

/** A failed job keeps its old time, because it may have ended early. */
function recordCosts(suite: readonly Job[], outcomes: readonly Outcome[]): void {
  if (outcomes.some(({ isCpuPartial }) => isCpuPartial))
    throw new UsageError("--record-costs needs a performance counter, which the kernel has refused; run it as root");
  const failed = new Set(outcomes.flatMap(({ job, status }) => (status === "failed" ? job : [])));
  const passed = outcomes.filter(({ job }) => !failed.has(job));
  record(suite, new Map(passed.map(({ job, cost }) => [nameOf(job), cost.cpu])));
}

function checkNamePattern(pattern: string, paths: readonly string[], recordsCosts: boolean): void {
  if (paths.length === 0) throw new UsageError("--name needs a file or a folder");
  if (recordsCosts) throw new UsageError("--record-costs measures whole files; leave out --name");
  try {
    RegExp(pattern);
  } catch (error) {
    throw new UsageError(`--name: ${(error as Error).message}`);
  }
}

function printJobs(jobs: readonly Job[], suite: readonly Job[]): void {
  const shares = sharesOf(suite).map((share) => share.map(nameOf));
  for (const job of jobs) {
    const part = job.isCommon ? "common" : `share ${shares.findIndex((names) => names.includes(nameOf(job))) + 1}`;
    console.log(`${job.tier.padEnd(8)}${part.padEnd(8)}${describeJob(job)}`);
  }
}

async function main(): Promise<boolean> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      tier: { type: "string" },
      common: { type: "boolean", default: false },
      share: { type: "string", multiple: true, default: [] },
      changed: { type: "string" },
      name: { type: "string" },
      postgres: { type: "string" },
      jobs: { type: "string" },
      "no-skips": { type: "boolean", default: false },
      "record-costs": { type: "boolean", default: false },
      list: { type: "boolean", default: false },
    },
  });
  const only =
    values.postgres === undefined ? null : integer("--postgres", values.postgres, majors[0] ?? 0, majors.at(-1));
  const shares = values.share.map((share) => integer("--share", share, 1, Object.keys(readShares()).length));
  if (values.name !== undefined) checkNamePattern(values.name, positionals, values["record-costs"]);
  const files = positionals.flatMap(testFiles);
  const suite = readSuite(installed);
  const matching = keepParts(suite, { common: values.common, shares }).filter(
    ({ file, tier }) => tier === (values.tier ?? tier) && (positionals.length === 0 || files.includes(file)),
  );
  if (matching.length === 0)
    throw new UsageError("no test file matches; check the paths, --tier, --common and --share");
  const named = only === null ? matching : onceOn(only, matching);
  const { jobs, report } =
    values.changed === undefined
      ? { jobs: named, report: [] }
      : keepAffected(named, changedSince(values.changed), only ?? installed);
  if (values.list) {
    printJobs(jobs, suite);
    for (const line of report) console.log(line);
    return true;
  }
  const templates = temporaryDirectory();
  process.on("exit", () => rmSync(templates, { recursive: true, force: true }));
  process.env.PG_REPLICA_TEST_TEMPLATES = templates;
  const startedMs = performance.now();
  const isMissing = only === null && !existsSync(expectedPgConfig(experimentalMajor));
  const skipped = jobs.filter(({ major }) => isMissing && major === experimentalMajor);
  const runnable = jobs.filter((job) => !skipped.includes(job));
  const concurrency = values.jobs === undefined ? undefined : integer("--jobs", values.jobs, 1);
  const outcomes = await runAll(runnable, concurrency, values.name);
  if (values.name !== undefined && outcomes.length === 0)
    throw new UsageError(`no test has a name that matches "${values.name}"`);
  for (const job of skipped)
    console.log(`skipped: ${describeJob(job)} (not installed; see scripts/servers.sh ${job.major})`);
  for (const line of report) console.log(line);
  const hasPassed = summarize(outcomes, suite, values["no-skips"], (performance.now() - startedMs) / 1000);
  if (values.name !== undefined && outcomes.some(({ job, status }) => job.major !== null && status === "failed"))
    console.log(
      "An integration test may need the tests before it in its file. Run the whole file before you trust this failure.",
    );
  if (values["record-costs"]) recordCosts(suite, outcomes);
  return hasPassed;
}

await runProgram(usage, main);
