/** `bench/hiccups.sh`. The rounds mostly wait, so the systems are measured at the same time, each by a worker. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { loadavg } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import Table from "cli-table3";
import { labProblem } from "../../test/lab/enter.js";
import { patroniProblem, patroniVersion } from "../failover/patroni-cluster.js";
import { machine } from "../lib/machine.js";
import { inDirectory, runBenchmark, unlessStopped } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { readOptions } from "./options.js";
import { disturbanceTable, failureTable, type HiccupsResult, misses, type Round, summaryTable } from "./result.js";
import type { Job } from "./worker.js";

interface Run {
  readonly rounds: readonly Round[];
  readonly isComplete: boolean;
}

async function runWorker(job: Job): Promise<Run> {
  const program = fileURLToPath(new URL("worker.js", import.meta.url));
  const worker = spawn(process.execPath, [program, JSON.stringify(job)], { stdio: ["ignore", "pipe", "inherit"] });
  const rounds: Round[] = [];
  createInterface(worker.stdout).on("line", (line) => rounds.push(JSON.parse(line) as Round));
  const closed = once(worker, "close");
  // The worker's lab ends with it, and so does every process in there.
  await unlessStopped(closed).catch(() => worker.kill("SIGKILL"));
  const [status] = await closed;
  return { rounds, isComplete: status === 0 };
}

function show([head = [], ...lines]: string[][]): void {
  if (lines.length === 0) return;
  const table = new Table({ head, style: { head: [], border: [], compact: true } });
  table.push(...lines);
  console.log(table.toString());
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const hasPatroni = options.systems.includes("patroni");
  const problem = labProblem() ?? (hasPatroni ? patroniProblem() : null);
  if (problem !== null) throw new Error(problem);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const runs = await inDirectory(false, async (directory) => {
    const started: Promise<Run>[] = [];
    for (const name of options.systems) {
      if (options.serial) await started.at(-1);
      started.push(runWorker({ name, directory: join(directory, name), options }));
    }
    return Promise.all(started);
  });
  const rounds = runs.flatMap((run) => run.rounds);
  for (const table of [disturbanceTable, summaryTable, failureTable]) show(table(rounds));
  const missed = rounds.flatMap((one) => misses(one).map((text) => `${one.system}, ${one.fault}: ${text}`));
  for (const text of missed) console.log(`missed: ${text}`);
  if (runs.some(({ isComplete }) => !isComplete)) throw new Error("not all rounds could be measured");
  const patroni = hasPatroni ? patroniVersion() : null;
  const result: HiccupsResult = { patroni, rounds, machine: machine(options.bindir), loadBefore };
  if (options.json) console.log(JSON.stringify({ missed, ...result }));
  return missed.length > 0 ? 1 : 0;
}

runBenchmark("hiccups", main);
