/** `bench/hiccups.sh`. The rounds mostly wait, so the systems are measured at the same time, each by a worker. */
import { loadavg } from "node:os";
import { join } from "node:path";
import { labProblem } from "../../test/lab/enter.js";
import { patroniProblem, patroniVersion } from "../failover/patroni-cluster.js";
import { machine } from "../lib/machine.js";
import { inDirectory, runBenchmark } from "../lib/run.js";
import { showTable } from "../lib/show-table.js";
import { round } from "../lib/statistics.js";
import { type Run, Worker } from "../lib/workers.js";
import { readOptions } from "./options.js";
import { disturbanceTable, failureTable, type HiccupsResult, misses, type Round, summaryTable } from "./result.js";
import type { Job } from "./worker.js";

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const hasPatroni = options.systems.includes("patroni");
  const problem = labProblem() ?? (hasPatroni ? patroniProblem() : null);
  if (problem !== null) throw new Error(problem);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const runs = await inDirectory(false, async (directory) => {
    const program = new URL("worker.js", import.meta.url);
    const started: Promise<Run<Round>>[] = [];
    for (const name of options.systems) {
      if (options.serial) await started.at(-1);
      const job: Job = { name, directory: join(directory, name), options };
      started.push(new Worker(program, job).readRounds());
    }
    return Promise.all(started);
  });
  const rounds = runs.flatMap((run) => run.rounds);
  for (const table of [disturbanceTable, summaryTable, failureTable]) showTable(table(rounds));
  const missed = rounds.flatMap((one) => misses(one).map((text) => `${one.system}, ${one.fault}: ${text}`));
  for (const text of missed) console.log(`missed: ${text}`);
  if (runs.some(({ isComplete }) => !isComplete)) throw new Error("not all rounds could be measured");
  const patroni = hasPatroni ? patroniVersion() : null;
  const result: HiccupsResult = { patroni, rounds, machine: machine(options.bindir), loadBefore };
  if (options.json) console.log(JSON.stringify({ missed, ...result }));
  return missed.length > 0 ? 1 : 0;
}

runBenchmark("hiccups", main);
