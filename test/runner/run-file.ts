// Runs one test file in a process of its own, and reads its results.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import type { Cost } from "./costs.js";
import { type Result, resultPrefix } from "./reporter.js";
import { withSourceLines } from "./source-lines.js";

/**
 * How long a file may run without ending a test. This turns a hang into a failure that has a name. The whole file has no
 * limit, because its time depends on the machine and on what runs beside it.
 */
const limitsMs = { foreground: 15 * 60_000, background: 80 * 60_000 };
const reporter = new URL("./reporter.js", import.meta.url).href;
const loader = fileURLToPath(new URL("./load.js", import.meta.url));
/** Schedules create much short-lived garbage, and a test ends before inlining has repaid the time to compile it. */
const simulatorFlags = ["--max-semi-space-size=40", "--no-turbo-inlining"];
/** These tests mostly wait, and the optimizing compiler would take a sixth of their own processor time. */
const integrationFlags = ["--no-opt"];

function flagsFor(program: string): string[] {
  if (program.includes("/unit/simulation/")) return simulatorFlags;
  return program.includes("/integration/") ? integrationFlags : [];
}

export interface FileRun {
  readonly results: readonly Result[];
  /** Whatever else the process printed. */
  readonly output: string;
  readonly cost: Cost;
  /** The kernel refused a performance counter, so the CPU time misses the processes that ended with their PID namespace. */
  readonly isCpuPartial: boolean;
}

let cpuCounter: string | undefined;

function compileCpuCounter(): string {
  const source = fileURLToPath(new URL("../../../test/runner/count-cpu.c", import.meta.url));
  const program = fileURLToPath(new URL("./count-cpu", import.meta.url));
  // Another runner may be using the program.
  execFileSync("cc", ["-Wall", "-Werror", "-o", `${program}.${process.pid}`, source]);
  renameSync(`${program}.${process.pid}`, program);
  return program;
}

/** Linux shares the processors between sessions first, so a lower priority counts only in a session that has it too. */
function lowerSessionPriority(pid: number | undefined): void {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, "19");
  } catch {
    // The kernel does not group by session.
  }
}

export interface RunOptions {
  /** Selects the server. By default the file inherits the environment's. */
  readonly pgConfig?: string | undefined;
  /** Use only the processor time that nothing else wants. */
  readonly isBackground?: boolean;
  /** As in `Job`. */
  readonly isRepeat?: boolean;
  /** Run and report only the tests whose names match this regular expression. */
  readonly namePattern?: string | undefined;
  readonly limitMs?: number;
}

const isResult = (line: string): boolean => line.startsWith(resultPrefix);

/** Kills the child once its log has had no new result for `limitMs`. */
function killWhenStuck(child: ChildProcess, logFile: string, limitMs: number): void {
  let results = 0;
  const limit = setTimeout(() => child.kill("SIGKILL"), limitMs);
  const watch = setInterval(() => {
    const count = readFileSync(logFile, "utf8").split("\n").filter(isResult).length;
    if (count > results) limit.refresh();
    results = count;
  }, limitMs / 20);
  child.once("exit", () => {
    clearTimeout(limit);
    clearInterval(watch);
  });
}

export async function runFile(program: string, logFile: string, options: RunOptions = {}): Promise<FileRun> {
  const { pgConfig, isBackground = false, isRepeat = false, namePattern } = options;
  const { limitMs = limitsMs[isBackground ? "background" : "foreground"] } = options;
  cpuCounter ??= compileCpuCounter();
  const startedMs = performance.now();
  // The first variable would make each of thousands of Node.js processes load all root certificates.
  const { NODE_EXTRA_CA_CERTS, NODE_TEST_CONTEXT, ...env } = process.env;
  env.PG_REPLICA_TEST_BACKS_OFF = "1";
  env.PG_REPLICA_TEST_IS_REPEAT = String(isRepeat);
  if (pgConfig !== undefined) {
    env.PG_CONFIG = pgConfig;
    env.PATH = [dirname(pgConfig), env.PATH, "/usr/sbin"].join(delimiter);
  }
  mkdirSync(join(logFile, ".."), { recursive: true });
  const setUpTimes = resolve(`${logFile}.set-up`);
  writeFileSync(setUpTimes, "");
  env.PG_REPLICA_TEST_SET_UP_TIMES = setUpTimes;
  // A file, because a process that the test leaves behind would keep a pipe open.
  const log = openSync(logFile, "w");
  const lowered = isBackground ? ["setpriv", "--pdeathsig", "KILL", "nice", "-n", "19"] : [];
  const flags = [...flagsFor(program), `--test-reporter=${reporter}`];
  if (namePattern !== undefined) flags.push(`--test-name-pattern=${namePattern}`);
  const [command = "", ...args] = [...lowered, cpuCounter, process.execPath, ...flags, loader, program];
  const child = spawn(command, args, {
    env,
    detached: isBackground,
    stdio: ["ignore", log, log],
  });
  killWhenStuck(child, logFile, limitMs);
  if (isBackground) lowerSessionPriority(child.pid);
  closeSync(log);
  const [code, signal] = await once(child, "exit");
  const seconds = (performance.now() - startedMs) / 1000;
  const lines = readFileSync(logFile, "utf8").split("\n");
  const results = lines
    .filter(isResult)
    .map((line) => JSON.parse(line.slice(resultPrefix.length)) as Result)
    .map((result) => (result.status === "failed" ? { ...result, detail: withSourceLines(result.detail) } : result));
  const summary = namePattern === undefined ? /^# tests [1-9]/ : /^# tests \d/;
  const fail = (detail: string) => results.push({ test: "the file", status: "failed", seconds, detail });
  if (child.killed) fail(`no test ended for ${limitMs / 60_000} minutes`);
  else if (code !== 0 && results.every(({ status }) => status !== "failed")) fail(`it exited with ${code ?? signal}`);
  else if (!lines.some((line) => summary.test(line))) fail("it ran no test, or exited before the last one");
  const [, cpu = 0, remark] = lines.findLast((line) => line.startsWith("#cpu "))?.split(" ") ?? [];
  const setUp = readFileSync(setUpTimes, "utf8")
    .split("\n")
    .reduce((sum, line) => sum + Number(line), 0);
  rmSync(setUpTimes);
  const cost = { wall: seconds, cpu: Number(cpu), setUp };
  const output = lines.filter((line) => line !== "" && !isResult(line)).join("\n");
  return { results, cost, output, isCpuPartial: remark === "partial" };
}
