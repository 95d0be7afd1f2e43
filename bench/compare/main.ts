/** Takes turns between `pg_replica compare` and one query that hashes every row, which all nodes run at the same time. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { createDemoCluster, type DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { replicationUser, SecureCluster } from "../../test/harness/secure-cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { ask } from "../../test/support/checks.js";
import { collect } from "../../test/support/commands.js";
import { inDirectory, note, runBenchmark, unlessStopped, wholeNumber } from "../lib/run.js";
import type { Shape } from "../lib/small-tables.js";
import { percentile, round } from "../lib/statistics.js";
import { measureSmallTables } from "./small-tables.js";

const targets = { ratio: 0.85, smallTablesRatio: 1, peakMb: 100, walKb: 1024, cachedShare: 0.9 };
const deadlineMs = 3_600_000;
const unlimited = { query_timeout: deadlineMs, statement_timeout: deadlineMs };
/** The rows are those of pgbench_accounts. */
const rowsPerMegabyte = 7808;
const megabytesPerCommit = 100;

/** The comparison uses one process on each node, so the query does too. */
const hashSql = `
SET max_parallel_workers_per_gather = 0; SELECT count(*), sum(hashtextextended((t.*)::text, 0)) FROM ONLY accounts t`;

/** Half of the buffers, as the table that an application uses most. */
const warmSql = `
CREATE EXTENSION pg_buffercache; CREATE EXTENSION pg_prewarm;
CREATE TABLE warm WITH (fillfactor = 10) AS
  SELECT repeat('x', 900) FROM generate_series(1, (SELECT setting::int / 2 FROM pg_settings WHERE name = 'shared_buffers'))`;
const cachedSql = `
SELECT count(*) * current_setting('block_size')::float8 / pg_relation_size('warm') AS share FROM pg_buffercache
 WHERE relfilenode = pg_relation_filenode('warm') AND relforknumber = 0`;

/** Nobody reads these rows, so a query would set their hint bits, and the primary would log their pages. */
const unreadSql = "CREATE TABLE unread WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 200000)";

async function fill(cluster: DemoCluster, megabytes: number): Promise<void> {
  await ask(cluster, "a", "CREATE TABLE accounts (aid bigint, bid int, abalance int, filler char(80))");
  for (let done = 0; done < megabytes; done += megabytesPerCommit) {
    const [first, last] = [done, Math.min(megabytes, done + megabytesPerCommit)].map((at) => at * rowsPerMegabyte);
    const rows = `SELECT i, i / 100000, 0, '' FROM generate_series(${first}::bigint + 1, ${last}) i`;
    await ask(cluster, "a", `INSERT INTO accounts ${rows}`, unlimited);
  }
  await ask(cluster, "a", `${warmSql}; ${unreadSql}`, unlimited);
  await ask(cluster, "a", "VACUUM (FREEZE, ANALYZE) accounts, warm", unlimited);
  const [end] = await ask<{ lsn: string }>(cluster, "a", "SELECT pg_current_wal_flush_lsn() AS lsn");
  const level = `SELECT pid FROM pg_stat_replication WHERE replay_lsn >= '${end?.lsn}'`;
  await waitFor("replay", async () => (await ask(cluster, "a", level)).length === 2, deadlineMs, 200);
  for (const { name } of cluster.nodes) await ask(cluster, name, "CHECKPOINT", unlimited);
}

/** Returns 0 for a process that has exited. */
function peakMbOf(pid: number | null | undefined): number {
  try {
    return Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0) / 1024;
  } catch {
    return 0;
  }
}

async function walWrittenKb(cluster: DemoCluster): Promise<number> {
  const [row] = await ask<{ kb: number }>(
    cluster,
    "a",
    "SELECT (pg_current_wal_insert_lsn() - '0/0')::float8 / 1024 AS kb",
  );
  return row?.kb ?? 0;
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return Math.round(performance.now() - startMs);
}

async function measure(cluster: DemoCluster, megabytes: number, shape: Shape, runs: number): Promise<number> {
  await cluster.start();
  await fill(cluster, megabytes);
  let commandMb = 0;
  const compare = async (options: readonly string[] = []) => {
    const child = cluster.spawn(["compare", ...options, "--socket", cluster.node("a").socketPath], "pipe");
    const watch = setInterval(() => {
      commandMb = Math.max(commandMb, peakMbOf(child.pid));
    }, 20);
    const { code, out, err } = await collect(child).finally(() => clearInterval(watch));
    if (code !== 0) throw new Error(`compare exited with status ${code}: ${out} ${err}`);
  };
  const hashMs: number[] = [];
  const compareMs: number[] = [];
  const walKb: number[] = [];
  const cachedShares: number[] = [];
  const askAll = (sql: string) =>
    Promise.all(cluster.nodes.map(({ name }) => ask<{ share: number }>(cluster, name, sql, unlimited)));
  for (let run = 0; run < runs; run++) {
    hashMs.push(await timed(() => askAll(hashSql)));
    await askAll("SELECT pg_prewarm('warm') FROM generate_series(1, 5)");
    const walBefore = await walWrittenKb(cluster);
    compareMs.push(await timed(compare));
    walKb.push(Math.round((await walWrittenKb(cluster)) - walBefore));
    cachedShares.push(round(Math.min(...(await askAll(cachedSql)).flat().map(({ share }) => share)), 3));
    note(`hashed in ${hashMs.at(-1)} ms, compared in ${compareMs.at(-1)} ms`);
  }
  const ratio = round(percentile(compareMs, 50) / percentile(hashMs, 50), 2);
  // The command keeps a record of each table in a database, so its memory has a budget only for the large table.
  const largeTableMb = round(commandMb, 1);
  const smallTables = { ...(await measureSmallTables(cluster, shape, runs, compare)), commandMb: round(commandMb, 1) };
  const agentsMb = cluster.nodes.map((node) => round(peakMbOf(node.agentPid()), 1));
  const figures = { hashMs, compareMs, ratio, walKb, cachedShares, commandMb: largeTableMb, agentsMb };
  console.log(JSON.stringify({ megabytes, ...figures, smallTables }));
  const areMet = [
    ratio <= targets.ratio,
    smallTables.ratio <= targets.smallTablesRatio,
    Math.max(largeTableMb, ...agentsMb) < targets.peakMb,
    Math.max(...walKb) < targets.walKb,
    Math.min(...cachedShares) >= targets.cachedShare,
  ];
  return areMet.every(Boolean) ? 0 : 1;
}

runBenchmark("compare", async () => {
  const { values } = parseArgs({
    options: {
      megabytes: { type: "string", default: "10240" },
      tables: { type: "string", default: "20000" },
      databases: { type: "string", default: "1" },
      indexes: { type: "boolean", default: false },
      runs: { type: "string", default: "3" },
      keep: { type: "boolean", default: false },
    },
  });
  const megabytes = wholeNumber("--megabytes", values.megabytes);
  const shape = {
    tables: wholeNumber("--tables", values.tables),
    databases: wholeNumber("--databases", values.databases),
    hasIndexes: values.indexes,
  };
  const runs = wholeNumber("--runs", values.runs);
  return inDirectory(values.keep, async (directory) => {
    const options = { directory: join(directory, "c"), failoverTimeoutMs: 10_000, replicationUser };
    const cluster = await createDemoCluster(options, SecureCluster);
    return unlessStopped(measure(cluster, megabytes, shape, runs)).finally(() => cluster.stop("immediate"));
  });
});
