/**
 * Measures pg_replica beside stock tools on databases of several sizes. The two sides take turns on the disk, so that at
 * most three copies exist at a time.
 */
import { rmSync, statfsSync } from "node:fs";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { prepareTable } from "../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { availableBytes } from "../../src/storage/free-space.js";
import { createCluster } from "../../test/harness/cluster.js";
import { bindir } from "../../test/harness/installation.js";
import { lastLogLines } from "../../test/harness/logs.js";
import { table as writesTable } from "../failover/rounds.js";
import { machine } from "../lib/machine.js";
import { Parts } from "../lib/resume.js";
import { inDirectory, note, runBenchmark, unlessStopped } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { table } from "../report/parts.js";
import { fillServer } from "./data.js";
import { hostWithSpace } from "./hosts.js";
import { createTables } from "./load.js";
import { addNodes, failOver, failoverTimeoutMs, measureIdle } from "./managed.js";
import { readOptions, type ScaleOptions } from "./options.js";
import {
  describeSize,
  idleVerdicts,
  isMet,
  type ScaleResult,
  type Size,
  type SizeResult,
  tablesOf,
  timeVerdicts,
} from "./result.js";
import { StockPair } from "./stock.js";

async function measureSize(wanted: Size, options: ScaleOptions, directory: string): Promise<SizeResult> {
  const [space, stockDirectory] = [join(directory, "space"), join(directory, "b")];
  const cluster = await createCluster({
    directory: join(directory, "c"),
    startWith: 1,
    failoverTimeoutMs,
    host: (name) => hostWithSpace(name, space),
    // Autovacuum would visit the databases at times that differ between the sizes and the sides.
    settings: { shared_buffers: "128MB", autovacuum: "off" },
  });
  let pair: StockPair | undefined;
  const run = async () => {
    await cluster.start();
    const config = serverConfig(cluster, cluster.node("a"));
    pair = new StockPair(cluster, { ...options, space, directory: stockDirectory }, await freePorts(3));
    await pair.prepare();
    note(`creating ${describeSize(wanted)}`);
    await prepareTable(config, writesTable);
    await createTables(cluster.nodeConnectionString("a"));
    const size = await fillServer(config, wanted, space);
    note(`created ${describeSize(size)}`);
    const stock = await pair.measure(options.rounds);
    await pair.stop();
    rmSync(stockDirectory, { recursive: true });
    const copy = await addNodes(cluster);
    const idle = await measureIdle(cluster, options.seconds);
    return { size, stock, managed: { ...(await failOver(cluster, options)), copy }, idle };
  };
  try {
    return await unlessStopped(run());
  } catch (error) {
    note(lastLogLines());
    throw error;
  } finally {
    await pair?.stop();
    await cluster.stop();
  }
}

function requireDisk(sizes: readonly Size[]): void {
  const gigabytes = 3 * Math.max(...sizes.map((size) => size.gigabytes)) + 4;
  if (availableBytes(statfsSync(tmpdir())) < gigabytes * 2 ** 30)
    throw new Error(`${tmpdir()} needs ${gigabytes} GB free; set TMPDIR`);
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const { rounds, clients, seconds } = options;
  requireDisk(options.sizes);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const parts = new Parts<SizeResult>("build/scale.json", options);
  const sizes: SizeResult[] = [];
  for (const size of options.sizes) {
    const measure = () => inDirectory(options.keep, (directory) => measureSize(size, options, directory));
    sizes.push(await parts.get(JSON.stringify([size, rounds, clients, seconds]), measure));
  }
  console.log(tablesOf(sizes).map(table).join("\n\n"));
  const result: ScaleResult = { rounds, clients, sizes, machine: machine(bindir), loadBefore };
  const rounded = (_: string, value: unknown) => (typeof value === "number" ? round(value, 2) : value);
  if (options.json) console.log(JSON.stringify(result, rounded));
  parts.forget();
  return [...timeVerdicts(sizes), ...idleVerdicts(sizes)].every(isMet) ? 0 : 1;
}

runBenchmark("scale", main);
