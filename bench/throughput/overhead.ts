/**
 * Measures pg_replica's overhead on a primary with a valid lease. Two servers, one with the library and a real agent
 * and one without, run in alternating turns (`turns.ts`). For each pair of runs, both restart with their roles swapped.
 */

import { availableParallelism } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { inDirectory, note, runBenchmark, unlessStopped } from "../lib/run.js";
import { floor, type Kind, kindNames, type Pair } from "./overhead-result.js";
import { OverheadServer } from "./overhead-server.js";
import type { Load } from "./pgbench.js";
import { collectPairs, compareThroughput, readThroughputOptions, type ThroughputOptions } from "./throughput.js";
import { takeTurns } from "./turns.js";

const usage = `overhead.sh [--json] [--control] [--pairs N] [--seconds N] [--clients N] [--scale N] [--fsync on|off]
  --json     one JSON object as the last line
  --control  without pg_replica on both sides: shows what this machine can tell apart
  --pairs    starts of the two servers, with one run of each kind on both (default 24)
  --seconds  length of a run, all its turns together (default 2)
  --clients  connections of pgbench (default: one for each processor)
  --scale    of pgbench's tables (default 20: 300 MB)
  --fsync    default off, so that the disk does not hide what the processor does`;

/**
 * An idle V8 collects its startup garbage once, after 8 to 10 s, which costs as much CPU time as 20 s of the agent's
 * work.
 */
const settleMs = 10_000;

type Pairs = ReadonlyMap<Kind, readonly Pair[]>;

async function measure(options: ThroughputOptions, directory: string): Promise<Pairs> {
  const servers = [
    await OverheadServer.create({ ...options, directory: join(directory, "1") }),
    await OverheadServer.create({ ...options, directory: join(directory, "2") }),
  ] as const;
  try {
    note(`creating two servers with pgbench's tables (scale ${options.scale})`);
    for (const server of servers) await server.prepare();
    return await unlessStopped(collectPairs(options.pairs, (managedFirst) => runPairs(options, servers, managedFirst)));
  } finally {
    await Promise.all(servers.map((server) => server.destroy()));
  }
}

async function runPairs(
  { clients, seconds, control }: ThroughputOptions,
  servers: readonly [OverheadServer, OverheadServer],
  managedFirst: boolean,
): Promise<ReadonlyMap<Kind, Pair>> {
  const tpcb: Load = { args: [], table: "pgbench_accounts", clients };
  const loads = new Map<Kind, Load>([
    ["select", { ...tpcb, args: ["-S"] }],
    ["tpcb", tpcb],
  ]);
  const variant = (isManaged: boolean) => (isManaged && !control ? "managed" : "stock");
  const [first, second] = await Promise.all([
    servers[0].start(variant(managedFirst)),
    servers[1].start(variant(!managedFirst)),
  ]);
  const [stock, managed] = managedFirst ? [second, first] : [first, second];
  if (!control) await delay(settleMs);
  const pairs = await takeTurns({ loads, seconds, managedFirst }, stock, managed);
  await Promise.all(servers.map((server) => server.stop()));
  return pairs;
}

async function main(): Promise<number> {
  const options = readThroughputOptions(usage, {
    pairs: 24,
    seconds: 2,
    clients: availableParallelism(),
    scale: 20,
  });
  return compareThroughput(options, kindNames, floor, () =>
    inDirectory(false, (directory) => measure(options, directory)),
  );
}

runBenchmark("overhead", main);
