/**
 * What quorum mode costs beside stock PostgreSQL that waits for as many standbys: a cluster of three, and three servers
 * without pg_replica that are copies of its primary, measured in turns.
 */
import { chmod, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { createDemoCluster } from "../src/cli/demo-cluster.js";
import { describeError } from "../src/cli/errors.js";
import type { Pair } from "./overhead-result.js";
import { type Load, makeTables } from "./pgbench.js";
import { floor, type Kind, kindNames } from "./quorum-result.js";
import { managedTrio, StockTrio } from "./quorum-servers.js";
import { inDirectory, note, unlessStopped } from "./run.js";
import { collectPairs, compareThroughput, readThroughputOptions, type ThroughputOptions } from "./throughput.js";
import { takeTurns } from "./turns.js";

const usage = `quorum.sh [--json] [--pairs N] [--seconds N] [--clients N] [--scale N] [--fsync on|off]
  --json     one JSON object as the last line
  --pairs    times that all servers are made anew, with one run of each kind on both sides (default 12)
  --seconds  length of a run, all its turns together (default 3)
  --clients  connections of pgbench (default 8)
  --scale    of pgbench's tables (default 20: 300 MB)
  --fsync    default off, so that one disk for three servers does not hide what the processor does`;

/** Until the agents have collected the garbage of their start: see `footprint.ts`. */
const settleMs = 30_000;

async function loadsIn(directory: string, clients: number): Promise<ReadonlyMap<Kind, Load>> {
  const script = join(directory, "insert.sql");
  await writeFile(script, "INSERT INTO single (at) VALUES (now());\n");
  await chmod(script, 0o644);
  return new Map<Kind, Load>([
    ["insert", { args: ["-f", script], table: "single", clients }],
    ["tpcb", { args: [], table: "pgbench_accounts", clients }],
  ]);
}

/** Both sides are made anew for them. */
async function runPairs(
  options: ThroughputOptions,
  directory: string,
  managedFirst: boolean,
): Promise<ReadonlyMap<Kind, Pair>> {
  const { bindir, clients, scale, seconds, fsync } = options;
  const settings = {
    "pg_replica.synchronous": "quorum",
    shared_buffers: "512MB",
    fsync,
    // Nothing but the benchmark's own work may happen during a run.
    autovacuum: "off",
    max_wal_size: "8GB",
    checkpoint_timeout: "1h",
    // As in `overhead-server.ts`: copies have no WAL files to use again, and have just had a checkpoint.
    wal_recycle: "off",
    wal_init_zero: "off",
    full_page_writes: "off",
  };
  const cluster = await createDemoCluster({ directory, bindir, settings });
  const stock = await StockTrio.create(cluster);
  const run = async () => {
    note("making a cluster of three nodes in quorum mode");
    await cluster.start();
    const managed = await managedTrio(cluster);
    const settled = delay(settleMs);
    await makeTables(cluster, managed.port, scale);
    note("making three copies of its primary without pg_replica");
    const loads = await loadsIn(cluster.directory, clients);
    const copies = await stock.start(managed);
    await settled;
    return takeTurns({ loads, seconds, managedFirst }, copies, managed);
  };
  try {
    return await unlessStopped(run());
  } finally {
    await stock.stop();
    await cluster.stop();
  }
}

async function main(): Promise<number> {
  const options = readThroughputOptions(usage, { pairs: 12, seconds: 3, clients: 8, scale: 20 });
  if (options.control) throw new Error("--control is an option of bench/overhead.sh");
  const measure = (managedFirst: boolean) =>
    inDirectory(false, (directory) => runPairs(options, join(directory, "c"), managedFirst));
  return compareThroughput(options, kindNames, floor, () => collectPairs(options.pairs, measure));
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`quorum: ${describeError(error)}`);
    process.exit(2);
  },
);
