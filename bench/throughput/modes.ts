/** The entry point of `bench/modes.sh`. The modes take turns on one cluster, and the clients are next to the primary. */

import { loadavg } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { findBindir } from "../../src/cli/node/bindir.js";
import type { Mode } from "../../src/control/durability/mode.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import type { Way } from "../../test/lab/cuts.js";
import { enterLab, labProblem } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { machine } from "../lib/machine.js";
import { inDirectory, note, runBenchmark, unlessStopped, wholeNumber } from "../lib/run.js";
import { percentile, round } from "../lib/statistics.js";
import type { ModesResult, ModesRow } from "./modes-result.js";
import { readTransactions } from "./overhead-result.js";
import { runTool, serverSettings } from "./pgbench.js";

const names = ["a", "b", "c"];
const ways = names.flatMap((from) => names.flatMap((to): Way[] => (from === to ? [] : [[from, to]])));
const roundTripsMs = [0, 1, 5];
const clientCounts = [1, 8, 32];
/** TPC-B locks one of this many rows until its commit is confirmed. */
const scale = 32;

interface Plan {
  readonly pairs: number;
  readonly seconds: number;
}

async function enter(cluster: DemoCluster, mode: Mode): Promise<void> {
  const primary = await cluster.waitForPrimary(names);
  await cluster.run(["config", "set", `pg_replica.synchronous=${mode}`, "--yes", "--socket", primary.socketPath]);
  await waitFor(`${mode} mode`, async () => (await primary.view()).synchronous === mode, 60_000);
  await cluster.waitForHealthy();
}

async function measure(cluster: DemoCluster, network: Network, { pairs, seconds }: Plan): Promise<ModesRow[]> {
  await cluster.start();
  const connection = cluster.nodeConnectionString((await cluster.waitForPrimary(names)).name);
  await runTool(cluster, "pgbench", ["-iqs", `${scale}`, connection]);
  const rates = async (mode: Mode): Promise<number[]> => {
    await enter(cluster, mode);
    const found = [];
    for (const clients of clientCounts) {
      const args = ["-n", "-M", "prepared", "-c", `${clients}`, "-T", `${seconds}`, connection];
      const { stdout } = await runTool(cluster, "pgbench", args);
      found.push(readTransactions(stdout) / seconds);
    }
    return found;
  };
  const rows: ModesRow[] = [];
  for (const roundTripMs of roundTripsMs) {
    note(`round trip of ${roundTripMs} ms`);
    const restore = roundTripMs > 0 ? await network.worsen(ways, { loss: 0, delayMs: roundTripMs / 2 }) : null;
    const runs: Array<Record<Mode, number[]>> = [];
    while (runs.length < pairs) {
      const run: Record<Mode, number[]> = { async: [], quorum: [] };
      for (const mode of runs.length % 2 === 0 ? (["quorum", "async"] as const) : (["async", "quorum"] as const))
        run[mode] = await rates(mode);
      runs.push(run);
    }
    await restore?.();
    for (const [at, clients] of clientCounts.entries()) {
      const found = runs.map(({ async, quorum }) => ({ async: async[at] ?? 0, quorum: quorum[at] ?? 0 }));
      const median = (of: (pair: Record<Mode, number>) => number) => percentile(found.map(of), 50);
      const ratio = round(
        median(({ async, quorum }) => quorum / async),
        2,
      );
      const [asyncRate, quorumRate] = [median(({ async }) => async), median(({ quorum }) => quorum)];
      rows.push({ roundTripMs, clients, asyncRate: round(asyncRate, 0), quorumRate: round(quorumRate, 0), ratio });
    }
  }
  return rows;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      pairs: { type: "string", default: "5" },
      seconds: { type: "string", default: "3" },
      bindir: { type: "string" },
    },
  });
  const plan = { pairs: wholeNumber("--pairs", values.pairs), seconds: wholeNumber("--seconds", values.seconds) };
  const bindir = findBindir(values.bindir);
  const problem = labProblem();
  if (problem !== null) throw new Error(problem);
  enterLab();
  const loadBefore = loadavg().map((load) => round(load, 2));
  const network = await Network.create(names);
  const rows = await inDirectory(false, async (directory) => {
    const host = (name: string) => network.host(name);
    const cluster = await createCluster({
      directory: join(directory, "c"),
      bindir,
      host,
      settings: serverSettings("on"),
    });
    return unlessStopped(measure(cluster, network, plan)).finally(() => cluster.stop());
  });
  network.close();
  const result: ModesResult = { ...plan, scale, rows, machine: machine(bindir), loadBefore };
  if (values.json) console.log(JSON.stringify(result));
  else console.table(rows);
  return 0;
}

runBenchmark("modes", main);
