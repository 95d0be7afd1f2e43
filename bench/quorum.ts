/**
 * What quorum mode costs beside stock PostgreSQL that waits for as many standbys: a cluster of three, and three servers
 * without pg_replica that are copies of its primary, measured in turns.
 */
import { join } from "node:path";
import { createDemoCluster } from "../src/cli/demo-cluster.js";
import { describeError } from "../src/cli/errors.js";
import { evaluate, type Pair } from "./overhead-result.js";
import { QuorumLoad } from "./quorum-load.js";
import { floor, type Kind, kindNames, kinds } from "./quorum-result.js";
import { ManagedTrio, StockTrio } from "./quorum-servers.js";
import { inDirectory, note, unlessStopped } from "./run.js";
import { compareThroughput, readThroughputOptions, type ThroughputOptions } from "./throughput.js";
import { takeTurns } from "./turns.js";

const usage = `quorum.sh [--json] [--pairs N] [--rounds N] [--seconds N] [--clients N] [--scale N] [--fsync on|off]
  --json     one JSON object as the last line
  --pairs    runs of each kind on each side, in all (default 16)
  --rounds   times that all servers are made anew, among which the pairs are shared out (default 2)
  --seconds  length of a run (default 3)
  --clients  connections of pgbench (default 8)
  --scale    of pgbench's tables (default 20: 300 MB)
  --fsync    default off, so that one disk for three servers does not hide what the processor does`;

/** Agents that stood still for a lease elect a leader, which hands over to the primary: that is the bench's doing, and no cost of quorum mode. */
const restMs = 2500;

type Pairs = Map<Kind, Pair[]>;

/** Both sides made anew, and their share of the pairs. */
async function runRound(options: ThroughputOptions, directory: string, share: number, pairs: Pairs): Promise<void> {
  const { bindir, clients, scale, seconds, fsync } = options;
  const settings = {
    "pg_replica.synchronous": "quorum",
    shared_buffers: "256MB",
    fsync,
    // Nothing but the benchmark's own work may happen during a run.
    autovacuum: "off",
    max_wal_size: "8GB",
    checkpoint_timeout: "1h",
  };
  const cluster = await createDemoCluster({ directory, bindir, settings });
  const load = new QuorumLoad(cluster.directory, bindir, clients);
  const managed = new ManagedTrio(cluster, load);
  const stock = await StockTrio.create(cluster, load);
  const run = async () => {
    note("making a cluster of three nodes in quorum mode");
    await cluster.start();
    const primary = await managed.ready();
    await load.prepare(cluster.nodeConnectionString(primary.name).replace(/ dbname=\w+/, ""), scale);
    note("making three copies of its primary without pg_replica");
    await stock.start(await managed.ready());
    await takeTurns({ kinds, pairs: share, seconds, restMs }, stock, managed, pairs);
  };
  try {
    await unlessStopped(run());
  } finally {
    await stock.stop();
    await cluster.stop();
  }
}

async function measure(options: ThroughputOptions): Promise<Pairs> {
  const pairs: Pairs = new Map();
  for (let number = 0; number < options.rounds; number++) {
    const share = Math.ceil((options.pairs - number) / options.rounds);
    await inDirectory(false, (directory) => runRound(options, join(directory, "c"), share, pairs));
    const soFar = [...pairs].map(([kind, list]) => `${kindNames[kind]} ${evaluate(list, 0).medianRatio}`);
    note(`round ${number + 1} of ${options.rounds}: ${soFar.join(", ")}`);
  }
  return pairs;
}

async function main(): Promise<number> {
  const options = readThroughputOptions(usage, { pairs: 16, rounds: 2, seconds: 3, clients: 8, scale: 20 });
  return compareThroughput(options, kindNames, floor, () => measure(options));
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`quorum: ${describeError(error)}`);
    process.exit(2);
  },
);
