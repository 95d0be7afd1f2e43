/** `bench/reset.sh`: compares two proxies of one node, one of which neither guards nor resets its sessions. */
import { appendFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { findBindir } from "../../src/cli/node/bindir.js";
import { poolerPaths } from "../../src/features/proxy/cli/directory/files.js";
import { pgbouncerVersion } from "../../src/features/proxy/cli/processes/pgbouncer.js";
import { findProgram } from "../../src/features/proxy/cli/processes/programs.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { TestPooler } from "../../test/clients/pooler.js";
import { createCluster } from "../../test/harness/cluster.js";
import { machine } from "../lib/machine.js";
import { inDirectory, runBenchmark, wholeNumber } from "../lib/run.js";
import { showTable } from "../lib/show-table.js";
import { percentile } from "../lib/statistics.js";
import { compareInTurns } from "../routes/throughput.js";

/** A database of local.ini has no connect_query, so its sessions are not marked as pooled. */
const unguarded = (port: number) =>
  `server_reset_query_always = 0\n[databases]\npostgres = host=127.0.0.1 port=${port}\n`;
const fourClients = ["-c", "4", "-j", "4"];
const workloads = {
  reads: ["-S", "-M", "extended", ...fourClients],
  "prepared reads": ["-S", "-M", "prepared", ...fourClients],
  "TPC-B": ["-M", "extended", ...fourClients],
};

async function measure(directory: string, bindir: string, program: string, pairs: number) {
  const tracksStatements = !/^1\.(18|19|20)\./.test(pgbouncerVersion(program) ?? "");
  const cluster = await createCluster({ directory, bindir, names: ["a"] });
  const poolers: TestPooler[] = [];
  const start = async (settings: string) => {
    const pooler = await TestPooler.startProgram(cluster, program);
    poolers.push(pooler);
    appendFileSync(poolerPaths(pooler.directory).local, settings);
    await pooler.restartPgbouncer();
    return { url: `postgresql://${cluster.user}@127.0.0.1:${pooler.port}/postgres`, password: cluster.password };
  };
  try {
    await cluster.start();
    await Pgbench.initialize(bindir, serverConfig(cluster, await cluster.waitForPrimary(["a"])), 4);
    const logins = [await start(""), await start(unguarded(cluster.node("a").port))] as const;
    const ratios: Record<string, number[]> = {};
    for (const [name, workload] of Object.entries(workloads))
      if (tracksStatements || !workload.includes("prepared"))
        ratios[name] = await compareInTurns({ bindir, pairs }, workload, logins);
    return ratios;
  } finally {
    for (const pooler of poolers) await pooler.stop();
    await cluster.stop();
  }
}

runBenchmark("reset", async () => {
  const text = { type: "string" } as const;
  const { values } = parseArgs({ options: { json: { type: "boolean" }, bindir: text, pairs: text, pgbouncer: text } });
  const [bindir, program] = [findBindir(values.bindir), values.pgbouncer ?? findProgram("pgbouncer")];
  const pairs = wholeNumber("--pairs", values.pairs ?? "9");
  const ratios = await inDirectory(false, (directory) => measure(directory, bindir, program, pairs));
  const lines = Object.entries(ratios).map(([name, list]) => [name, percentile(list, 50).toFixed(2)]);
  showTable([["Workload", "Throughput, relative to plain PgBouncer"], ...lines]);
  if (values.json)
    console.log(JSON.stringify({ ratios, pgbouncer: pgbouncerVersion(program), machine: machine(bindir) }));
  return 0;
});
