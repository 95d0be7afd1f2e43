/** `bench/failover.sh --busy`. It runs in the lab, whose end also ends every process that it started. */
import { rm } from "node:fs/promises";
import { loadavg } from "node:os";
import { join } from "node:path";
import { enterLab, labProblem } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { patroniProblem, patroniVersion } from "../failover/patroni-cluster.js";
import { machine } from "../lib/machine.js";
import { Parts } from "../lib/resume.js";
import { inDirectory, note, runBenchmark, unlessStopped } from "../lib/run.js";
import { showTable } from "../lib/show-table.js";
import { round } from "../lib/statistics.js";
import { BareTrio } from "./bare.js";
import { createTemplate, makeDirectory, type Template } from "./data.js";
import { leaseMs, startPatroni, startReplica } from "./managed.js";
import { type BusyOptions, readOptions } from "./options.js";
import {
  type BusyResult,
  figureTable,
  judge,
  type Round,
  rows,
  type SystemName,
  systems,
  verdictTable,
} from "./result.js";
import { runRound } from "./round.js";
import { hosts, type Stage, type System } from "./system.js";

const starters: Readonly<Record<SystemName, (stage: Stage) => Promise<System>>> = {
  pg_replica: startReplica,
  bare: (stage) => BareTrio.start(stage),
  patroni: startPatroni,
};

function progress(text: string): void {
  note(`[${process.uptime().toFixed(0)} s] ${text}`);
}

/** Only one system runs at a time, and none is created unless one of its rounds is missing. */
async function measure(directory: string, options: BusyOptions): Promise<Round[]> {
  const { route, scale, clients, warmUpSeconds, walMb } = options;
  const parts = new Parts<Round>("build/failover-busy.json", options);
  const network = await Network.create(hosts);
  const rounds: Round[] = [];
  let template: Template | undefined;
  const start = async (name: SystemName) => {
    if (template === undefined) progress(`loading the database at scale ${scale}`);
    template ??= await createTemplate(join(directory, "template"), options);
    progress(`starting ${name}`);
    const stage = { directory: makeDirectory(join(directory, name)), network, template, options };
    return { stage, system: await starters[name](stage) };
  };
  for (const name of systems) {
    let running: Awaited<ReturnType<typeof start>> | undefined;
    for (const row of rows) {
      for (let number = 1; number <= options.rounds(name, row); number++) {
        const conditions = [scale, clients, warmUpSeconds, row === "wal" && walMb, name === "pg_replica" && route];
        const found = await parts.get(JSON.stringify([name, row, number, ...conditions]), async () => {
          running ??= await start(name);
          return { system: name, row, ...(await runRound(running.stage, running.system, row)) };
        });
        progress(`round ${number}: ${JSON.stringify(found)}`);
        rounds.push(found);
      }
    }
    await running?.system.stop();
    for (const { pgdata } of running?.system.nodes ?? []) await rm(pgdata, { recursive: true });
  }
  await rm(join(directory, "template"), { recursive: true, force: true });
  return rounds;
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const hasPatroni = rows.some((row) => options.rounds("patroni", row) > 0);
  const problem = labProblem() ?? (hasPatroni ? patroniProblem() : null);
  if (problem !== null) throw new Error(problem);
  enterLab();
  const loadBefore = loadavg().map((one) => round(one, 2));
  const rounds = await inDirectory(options.keep, (directory) => unlessStopped(measure(directory, options)));
  const { scale, clients, route, bindir } = options;
  const patroni = hasPatroni ? patroniVersion() : null;
  const result: BusyResult = {
    scale,
    clients,
    route,
    leaseMs,
    patroni,
    rounds,
    machine: machine(bindir),
    loadBefore,
  };
  showTable(figureTable(result));
  showTable(verdictTable(result));
  const verdicts = judge(result);
  if (options.json) console.log(JSON.stringify({ verdicts, ...result }));
  return verdicts.some(({ isMet }) => isMet === false) ? 1 : 0;
}

runBenchmark("busy", main);
