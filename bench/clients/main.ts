/** bench/clients.sh. It runs in the lab, whose end also ends every process that it started. */

import { loadavg } from "node:os";
import { enterLab, labProblem } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { patroniProblem, patroniVersion } from "../failover/patroni-cluster.js";
import { machine } from "../lib/machine.js";
import { note, runBenchmark } from "../lib/run.js";
import { measureProfiles } from "./busy.js";
import { measureChangeStreams } from "./change-streams.js";
import { leaseMs, parseOptions } from "./options.js";
import { measurePgbench } from "./pgbench.js";
import { evaluate, type Gaps, type PgbenchRun } from "./result.js";

async function main(): Promise<number> {
  const options = parseOptions(process.argv.slice(2));
  const { parts, rounds, scale, clients } = options;
  const problem = labProblem();
  if (problem !== null) throw new Error(problem);
  enterLab();
  const wanted = parts.includes("busy") ? options.managers : [];
  const managers = wanted.filter((manager) => manager !== "patroni" || patroniProblem() === null);
  if (managers.length < wanted.length) note("NOT MEASURED: Patroni; install patroni, etcd-server and python3-etcd");

  const loadBefore = loadavg();
  const network = await Network.create(["a", "b", "c"]);
  const pgbench: PgbenchRun[] = [];
  for (const mode of parts.includes("pgbench") ? ["async", "quorum"] : [])
    pgbench.push(await measurePgbench(options, network, mode));
  const profiles: Gaps = {};
  for (const manager of managers) profiles[manager] = await measureProfiles(manager, options);
  const { bindir, failovers } = options;
  const streams = parts.includes("streams") ? await measureChangeStreams({ bindir, failovers, onStep: note }) : null;

  const measured = { pgbench, profiles, streams };
  const verdict = evaluate(measured);
  if (pgbench.length > 0) console.table(pgbench.map((run) => ({ ...run, pauseMs: run.pauseMs.median })));
  showMedians(profiles);
  if (streams !== null) console.table({ subscriber: streams.subscriber, pg_recvlogical: streams.recvlogical });
  for (const target of verdict.missed) console.log(`MISSED: ${target}`);
  const patroni = managers.includes("patroni") ? patroniVersion() : null;
  const conditions = { leaseMs, rounds, scale, clients, patroni, loadBefore, machine: machine(options.bindir) };
  if (options.json) console.log(JSON.stringify({ ...verdict, ...measured, ...conditions }));
  return verdict.missed.length === 0 ? 0 : 1;
}

function showMedians(gaps: Gaps): void {
  const rows = Object.entries(gaps).map(([name, row]) => [
    name,
    Object.fromEntries(Object.entries(row).map(([column, { median }]) => [`${column} ms`, median])),
  ]);
  if (rows.length > 0) console.table(Object.fromEntries(rows));
}

runBenchmark("clients", main);
