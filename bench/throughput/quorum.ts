/**
 * Compares quorum mode with stock synchronous replication. A three-node cluster alternates with three copies of its
 * primary that run without pg_replica.
 */

import { chmod, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { createCluster } from "../../test/harness/cluster.js";
import { inDirectory, note, runBenchmark, unlessStopped } from "../lib/run.js";
import type { Pair } from "./overhead-result.js";
import { type Load, serverSettings } from "./pgbench.js";
import { floor, type Kind, kindNames } from "./quorum-result.js";
import { fillTrio, managedTrio, StockTrio } from "./quorum-servers.js";
import { collectPairs, compareThroughput, readThroughputOptions, type ThroughputOptions } from "./throughput.js";
import { onBoth, takeTurns } from "./turns.js";

const usage = `quorum.sh [--json] [--control] [--pairs N] [--seconds N] [--clients N] [--scale N] [--fsync on|off]
  --json     one JSON object as the last line
  --control  without pg_replica on both sides: shows what this machine can tell apart
  --pairs    number of pairs, each with new servers and one run of each kind on both sides (default 12)
  --seconds  length of a run, all its turns together (default 20: with 3 a pair is uncertain by more than all that is lost)
  --clients  connections of pgbench (default 8)
  --scale    of pgbench's tables (default 20: 300 MB)
  --fsync    default on`;

/**
 * How long to wait until the agents have collected their startup garbage (see `footprint.ts`). On a busy machine, V8
 * can defer this for over 30 s.
 */
const settleMs = 45_000;

async function loadsIn(directory: string, clients: number): Promise<ReadonlyMap<Kind, Load>> {
  const script = join(directory, "insert.sql");
  await writeFile(script, "INSERT INTO single (at) VALUES (now());\n");
  await chmod(script, 0o644);
  return new Map<Kind, Load>([
    ["insert", { args: ["-f", script], table: "single", clients }],
    ["tpcb", { args: [], table: "pgbench_accounts", clients }],
  ]);
}

/** Creates both sides afresh, and measures these pairs on them. */
async function runPairs(
  options: ThroughputOptions,
  directory: string,
  managedFirst: boolean,
): Promise<ReadonlyMap<Kind, Pair>> {
  const { bindir, clients, scale, seconds, fsync, control } = options;
  const settings = { ...serverSettings(fsync), "pg_replica.synchronous": "quorum" };
  const cluster = await createCluster({ directory, bindir, settings });
  const copies = await StockTrio.create(cluster, "stock");
  const standIn = await StockTrio.create(cluster, "control");
  const run = async () => {
    note("creating a cluster of three nodes in quorum mode, and three copies of its primary without pg_replica");
    await cluster.start();
    const source = await managedTrio(cluster);
    const settled = delay(control ? 0 : settleMs);
    const stock = await copies.start(source);
    const managed = control ? await standIn.start(source) : source;
    if (control) await cluster.stop();
    // Do this after the copy. A standby that replays the tables has them in its buffers, but a copied one must read
    // them from disk.
    await onBoth(stock, managed, managedFirst, (side) => fillTrio(side, scale));
    const loads = await loadsIn(cluster.directory, clients);
    await settled;
    return takeTurns({ loads, seconds, managedFirst }, stock, managed);
  };
  try {
    return await unlessStopped(run());
  } finally {
    await Promise.all([copies.stop(), standIn.stop(), cluster.stop()]);
  }
}

async function main(): Promise<number> {
  const options = readThroughputOptions(usage, { pairs: 12, seconds: 20, clients: 8, scale: 20, fsync: "on" });
  const measure = (managedFirst: boolean) =>
    inDirectory(false, (directory) => runPairs(options, join(directory, "c"), managedFirst));
  return compareThroughput(options, kindNames, floor, () => collectPairs(options.pairs, measure));
}

runBenchmark("quorum", main);
