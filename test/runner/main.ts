// Runs test files, each on the PostgreSQL versions that plan.ts assigns to it. Nothing is retried.
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { integer, runProgram, UsageError } from "../../simulation/runner/arguments.js";
import { major as installed, pgConfigPath, temporaryDirectory } from "../harness/installation.js";
import { runAdmitted } from "./admission.js";
import { describeSelection, needsOwnVersion, selectTests } from "./affected.js";
import { type Cost, describeCost, describeCostliest } from "./costs.js";
import { recordedSeconds, recordSeconds } from "./cpu-seconds.js";
import { describeJob, experimentalMajor, type Job, jobsOf, majors, tiers } from "./plan.js";
import type { Result } from "./reporter.js";
import { runFile } from "./run-file.js";
import { unexpectedSkips } from "./skips.js";
import { testFiles } from "./test-files.js";
import { changedSince, readSources } from "./work-tree.js";

const usage = `usage: npm run tests -- [options] [FILE or FOLDER]...
  --tier NAME     only this tier: ${tiers.join(" or ")}
  --changed REF   only the files that tell most about the changes since this commit, in about ten minutes
  --postgres N    run each integration test once, on this major version
  --jobs N        files at a time (default: one per core, and up to two more while there is time for them)
  --no-skips      fail if a test is skipped that test/runner/skips.ts does not list
  --record-costs  update the CPU times by which --changed chooses
  --list          print what would run`;

type Outcome = Result & { readonly file: string; readonly job: Job; readonly cost: Cost };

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

/** The Node.js that the packages include, if it is installed. It runs the simulator in two thirds of the time of Node.js 20. */
function packagedRuntime(): string | undefined {
  const path = execFileSync("scripts/test-tools/test-node.sh", ["--where"], { encoding: "utf8" }).trim();
  return existsSync(path) ? path : undefined;
}

const isLongSimulation = ({ file, tier, long }: Job) =>
  (tier === "release" || long) && file.startsWith("test/unit/simulation/");

/** These files start single servers instead of clusters. */
const isLight = ({ file }: Job) => /^test\/integration\/(extension|lab|postgres|prepare)\//.test(file);

async function run(job: Job, pgConfig: string | undefined, isBackground: boolean): Promise<Outcome[]> {
  const name = job.file.replace(/\.test\.ts$/, "");
  const logFile = `build/logs/${name}${job.major === null ? "" : `-${job.major}`}.log`;
  const runtime = isLongSimulation(job) ? packagedRuntime() : undefined;
  const options = { pgConfig, runtime, isBackground, isRepeat: job.isRepeat };
  const { results, output, cost } = await runFile(`build/${name}.test.js`, logFile, options);
  const failures = results.filter(({ status }) => status === "failed");
  const verdict = failures.length === 0 ? "ok    " : "FAILED";
  console.log(`${verdict} ${describeCost(cost)}  ${describeJob(job)} (${results.length})`);
  for (const { test, detail } of failures) console.log(`\nnot ok: ${test}\n${detail}`);
  if (failures.length > 0) console.log(`---- the end of ${logFile} ----\n${output.slice(-4000)}\n`);
  return results.map((result) => ({ ...result, file: job.file, job, cost }));
}

async function runAll(jobs: readonly Job[], concurrency: number | undefined): Promise<Outcome[]> {
  const versions = new Set(jobs.flatMap(({ major }) => major ?? []));
  const pgConfigs = new Map<number | null, string>([...versions].map((major) => [major, pgConfigOf(major)]));
  const outcomes: Outcome[] = [];
  // The release tier's unit tests have no deadlines, so they can use the time in which the other tests wait. The quick tier
  // must also end on a machine that has no such time.
  const isBackground = ({ major, tier }: Job) => major === null && tier === "release" && versions.size > 0;
  const drain = (queue: Job[], least: number, most = least) => {
    queue.sort((a, b) => Number(b.long) - Number(a.long));
    return runAdmitted(queue, { least, most, ...(most > least && { isLight }) }, async (job) => {
      outcomes.push(...(await run(job, pgConfigs.get(job.major), isBackground(job))));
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
function summarize(outcomes: readonly Outcome[], noSkips: boolean, seconds: number): boolean {
  const costs = new Map(outcomes.map(({ job, cost }) => [describeJob(job), cost]));
  if (costs.size > costliestFiles)
    console.log(["\ncostliest:", ...describeCostliest(costs, costliestFiles)].join("\n"));
  const withStatus = (wanted: Result["status"]) => outcomes.filter(({ status }) => status === wanted);
  const [failed, skipped] = [withStatus("failed"), unexpectedSkips(outcomes)];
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

const plan = (file: string): Job[] => jobsOf(file, readFileSync(file, "utf8"), installed);

/** Keeps one job of each chosen file, on `major` if the file can run there. `report` says what was left out. */
function keepAffected(jobs: readonly Job[], base: string, major: number): { jobs: Job[]; report: string[] } {
  const sources = new Map(
    [...readSources()].filter(([path]) => !path.endsWith(".test.ts") || jobs.some(({ file }) => file === path)),
  );
  const suite = { sources, isQuick: (file: string) => plan(file)[0]?.tier === "quick", cpuSeconds: recordedSeconds() };
  const selection = selectTests(changedSince(base), suite);
  const chosen = selection.chosen.flatMap((file) => jobs.find((job) => job.file === file) ?? []);
  const onMajor = (job: Job) => (job.major === null || needsOwnVersion(job.file) ? job.major : major);
  return {
    jobs: chosen.map((job) => ({ ...job, major: onMajor(job), isRepeat: false })),
    report: describeSelection(selection, suite),
  };
}

async function main(): Promise<boolean> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      tier: { type: "string" },
      changed: { type: "string" },
      postgres: { type: "string" },
      jobs: { type: "string" },
      "no-skips": { type: "boolean", default: false },
      "record-costs": { type: "boolean", default: false },
      list: { type: "boolean", default: false },
    },
  });
  const paths = positionals.length > 0 ? positionals : ["test/unit", "test/integration"];
  const only =
    values.postgres === undefined ? null : integer("--postgres", values.postgres, majors[0] ?? 0, majors.at(-1));
  const named = [...new Set(paths.flatMap(testFiles))].sort().flatMap((file) => {
    const selected = plan(file).filter(({ tier }) => tier === (values.tier ?? tier));
    return only === null
      ? selected
      : selected.slice(0, 1).map((job) => ({ ...job, major: job.major && only, isRepeat: false }));
  });
  if (named.length === 0) throw new UsageError("no test file matches; check the paths and --tier");
  const { jobs, report } =
    values.changed === undefined ? { jobs: named, report: [] } : keepAffected(named, values.changed, only ?? installed);
  if (values.list) {
    for (const job of jobs) console.log(`${job.tier.padEnd(8)}${describeJob(job)}`);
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
  const outcomes = await runAll(runnable, values.jobs === undefined ? undefined : integer("--jobs", values.jobs, 1));
  for (const job of skipped)
    console.log(`skipped: ${describeJob(job)} (not installed; see scripts/servers.sh ${job.major})`);
  if (values["record-costs"])
    recordSeconds(new Map(outcomes.filter(({ job }) => !job.isRepeat).map(({ file, cost }) => [file, cost.cpu])));
  for (const line of report) console.log(line);
  return summarize(outcomes, values["no-skips"], (performance.now() - startedMs) / 1000);
}

await runProgram(usage, main);
