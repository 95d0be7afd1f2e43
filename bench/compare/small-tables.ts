/** Takes turns between `pg_replica compare` and one query for each of many small tables, and measures the nodes' CPU time. */
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { waitFor } from "../../test/harness/wait.js";
import { ask, standbysBehind } from "../../test/support/checks.js";
import { note } from "../lib/run.js";
import { createSmallTables, type Shape } from "../lib/small-tables.js";
import { percentile, round } from "../lib/statistics.js";
import { childrenCpuMs, hasSessions, serverCpuMs } from "../resources/processes.js";

const deadlineMs = 3_600_000;
const unlimited = { query_timeout: deadlineMs, statement_timeout: deadlineMs };

const queriesSql = `
SELECT format('SELECT md5(string_agg(md5(t::text), '''')) FROM %s t', oid::regclass) AS sql FROM pg_class WHERE relkind = 'r'`;

function hashEveryRow(cluster: DemoCluster, node: string, database: string): Promise<void> {
  return withClient({ ...serverConfig(cluster, cluster.node(node)), ...unlimited, database }, async (client) => {
    for (const { sql } of (await client.query<{ sql: string }>(queriesSql)).rows) await client.query(sql);
  });
}

/** Includes the agents and their helper programs. The clients of both sides are left out. */
async function nodesCpuMs(cluster: DemoCluster): Promise<number> {
  let sum = 0;
  for (const node of cluster.nodes) {
    const postmaster = Number(node.postmasterPid());
    await waitFor("the sessions to end", async () => !hasSessions(node.pgdata, postmaster, " tenant"));
    sum += serverCpuMs(node.pgdata, postmaster) + childrenCpuMs(Number(node.agentPid()));
  }
  return sum;
}

export async function measureSmallTables(
  cluster: DemoCluster,
  shape: Shape,
  runs: number,
  compare: (options: readonly string[]) => Promise<void>,
) {
  const run = (database: string, sql: string) => ask(cluster, "a", sql, { ...unlimited, database });
  const databases = await createSmallTables(run, shape);
  // Otherwise autovacuum would work on the catalogs during a measurement.
  for (const database of databases) await run(database, "VACUUM ANALYZE pg_class, pg_attribute, pg_type, pg_depend");
  await waitFor("replay", async () => (await standbysBehind(cluster)) || true, deadlineMs, 200);
  for (const { name } of cluster.nodes) await ask(cluster, name, "CHECKPOINT", unlimited);
  const cpuMsOf = async (work: () => Promise<void>) => {
    const before = await nodesCpuMs(cluster);
    await work();
    return Math.round((await nodesCpuMs(cluster)) - before);
  };
  const hashAll = async () => {
    for (const { name } of cluster.nodes) for (const database of databases) await hashEveryRow(cluster, name, database);
  };
  const hashCpuMs: number[] = [];
  const compareCpuMs: number[] = [];
  for (let done = 0; done < runs; done++) {
    hashCpuMs.push(await cpuMsOf(hashAll));
    compareCpuMs.push(await cpuMsOf(() => compare(databases.flatMap((database) => ["--database", database]))));
    note(`small tables: hashed in ${hashCpuMs.at(-1)} ms of CPU time, compared in ${compareCpuMs.at(-1)} ms`);
  }
  const ratio = round(percentile(compareCpuMs, 50) / percentile(hashCpuMs, 50), 2);
  return { ...shape, hashCpuMs, compareCpuMs, ratio };
}
