/** Counts each workload on one variant: first on a single server, and then with two synchronous standbys. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig, waitForQuorum } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { bindir, runTool } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { buildRelease, Installation } from "../../test/integration/upgrade/installation.js";
import { ask } from "../../test/support/checks.js";
import { note, unlessStopped } from "../lib/run.js";
import { StockServer } from "../lib/stock-server.js";
import { serverSettings } from "../throughput/pgbench.js";
import { instrument, startUnderCallgrind } from "./callgrind.js";
import { type Counts, type Variant, type Workload, workloadNames } from "./result.js";
import { transaction } from "./workloads.js";

const firstRelease = "57d9365a78d96ca2d7fe54cb42d317dad111eddd";
/** Fills the caches, and lets the server settle on generic plans. */
const warmUp = 50;
const deadlineMs = 180_000;

export async function countVariant(variant: Variant, transactions: number, directory: string): Promise<Counts> {
  const cluster = await createCluster({
    directory: join(directory, variant),
    bindir: variant === "0.1.0" ? await installFirstRelease(join(directory, "release")) : bindir,
    startWith: 1,
    // The supervisor is slow under valgrind too.
    failoverTimeoutMs: 10_000,
    settings: { ...serverSettings("off"), shared_buffers: "64MB" },
  });
  const standbys = cluster.nodes
    .slice(1)
    .map(({ name, port }) => new StockServer({ name, port, directory: cluster.directory }, bindir));
  try {
    return await unlessStopped(count(cluster, variant === "stock" ? standbys : null, transactions));
  } finally {
    if (variant === "stock") await Promise.all(standbys.map((server) => server.destroy()));
    await cluster.node("a").killHost();
    await cluster.stop();
  }
}

async function installFirstRelease(root: string): Promise<string> {
  const installation = new Installation(root);
  await installation.create();
  await installation.install(await buildRelease(firstRelease));
  return installation.bindir;
}

/** @param stockStandbys null if the servers run with pg_replica */
async function count(
  cluster: DemoCluster,
  stockStandbys: readonly StockServer[] | null,
  transactions: number,
): Promise<Counts> {
  const node = cluster.node("a");
  await cluster.start();
  await runTool("pgbench", ["-iq", cluster.nodeConnectionString("a")]);
  await ask(cluster, "a", "CREATE TABLE single (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, at timestamptz)");
  await node.stopService();
  await node.killHost();
  if (stockStandbys !== null) rmSync(join(node.pgdata, "standby.signal"), { force: true });
  startUnderCallgrind(node, stockStandbys === null ? [] : ["-c", "shared_preload_libraries="]);
  if (stockStandbys === null) await cluster.waitForPrimary(["a"], deadlineMs);
  else await waitFor("the server to start", () => ask(cluster, "a", "SELECT"), deadlineMs, 500);

  return withClient({ ...serverConfig(cluster, node), query_timeout: deadlineMs }, async (client) => {
    const { rows } = await client.query<{ shared_preload_libraries: string }>("SHOW shared_preload_libraries");
    if ((rows[0]?.shared_preload_libraries === "") !== (stockStandbys !== null)) throw new Error("wrong libraries");
    await client.query(
      "SELECT count(*), (SELECT count(aid) FROM pgbench_accounts WHERE aid > 0) FROM pgbench_accounts",
    );
    const counter = await instrument(node, client);
    const perTransaction = async (workload: Workload) => {
      const run = transaction(client, workload);
      const repeat = async (from: number, to: number) => {
        for (let number = from; number < to; number++) await run(number);
      };
      await repeat(0, warmUp);
      const fixed = await counter(async () => {});
      const total = await counter(() => repeat(warmUp, warmUp + transactions));
      const result = Math.round((total - fixed) / transactions);
      note(`${workloadNames[workload]}: ${result}`);
      return result;
    };
    // The first call loads catalog entries, which would count as part of the fixed cost.
    await counter(async () => {});
    const [select, tpcb] = [await perTransaction("select"), await perTransaction("tpcb")];
    await (stockStandbys === null ? enterQuorumMode(cluster) : addStandbys(cluster, stockStandbys));
    const [quorumInsert, quorumTpcb] = [await perTransaction("quorumInsert"), await perTransaction("quorumTpcb")];
    return { select, tpcb, quorumInsert, quorumTpcb };
  });
}

async function configure(cluster: DemoCluster, node: string, setting: string): Promise<void> {
  await ask(cluster, node, `ALTER SYSTEM SET ${setting}`);
  await ask(cluster, node, "SELECT pg_reload_conf()");
}

async function enterQuorumMode(cluster: DemoCluster): Promise<void> {
  for (const name of ["b", "c"]) await cluster.join(name, "a");
  await cluster.waitForHealthy(deadlineMs);
  for (const { name } of cluster.nodes) await configure(cluster, name, "pg_replica.synchronous = quorum");
  await waitForQuorum(cluster, cluster.node("a"));
}

async function addStandbys(cluster: DemoCluster, standbys: readonly StockServer[]): Promise<void> {
  const dsn = cluster.nodeConnectionString("a");
  for (const standby of standbys) {
    await standby.copy(dsn, ["-R", "-C", "-S", standby.name]);
    await standby.launch({ shared_preload_libraries: "" });
  }
  await configure(cluster, "a", "synchronous_standby_names = 'ANY 1 (*)'");
  const sql = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'";
  await waitFor("two synchronous standbys", async () => (await ask(cluster, "a", sql)).length === 2, deadlineMs, 500);
}
