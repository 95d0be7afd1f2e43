/** Runs the same reads on a primary and, after a rolling restart, on its successor. Also counts the dead rows that each knows of. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { createDemoCluster, type DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { succeed } from "../../test/support/backups.js";
import { ask, names, standing } from "../../test/support/checks.js";
import { awaitWarmUp, installWarmUp } from "../../test/support/warm-up.js";
import { inDirectory, note, runBenchmark, unlessStopped, wholeNumber } from "../lib/run.js";
import { percentile, round } from "../lib/statistics.js";

const deadlineMs = 300_000;
const inShop = { database: "shop", query_timeout: deadlineMs, statement_timeout: deadlineMs };
/** PostgreSQL's defaults, which a demo cluster changes. */
const settings = { shared_buffers: "128MB", max_wal_size: "1GB" };
/** 75 MB with the index, which fits into shared_buffers. */
const accounts = 500_000;
/** 15% of a table, which is just too little for autovacuum. */
const deadRows = 15_000;
/** 1,000 lookups a second, for 10 s. */
const load = { statements: 100, lookups: 100, everyMs: 100 };

const accountsSql = `
CREATE TABLE accounts AS SELECT i AS id, 0 AS balance, ''::char(92) AS filler FROM generate_series(1, ${accounts}) i;
ALTER TABLE accounts ADD PRIMARY KEY (id)`;

const lookupsSql = (count: number) => `
EXPLAIN (ANALYZE, BUFFERS, TIMING off, FORMAT JSON)
SELECT sum(balance) FROM accounts WHERE id = ANY (ARRAY(SELECT (random() * ${accounts})::int FROM generate_series(1, ${count})))`;

interface Explained {
  readonly "QUERY PLAN": readonly [{ "Execution Time": number; Plan: { "Shared Read Blocks": number } }];
}

interface Round {
  /** The time that the server spent on the lookups, relative to the old primary's. */
  readonly timeRatio: number;
  /** The pages that the lookups did not find in shared_buffers. */
  readonly missesBefore: number;
  readonly missesAfter: number;
  /** The share of the dead rows that autovacuum knows of. */
  readonly knownBefore: number;
  readonly knownAfter: number;
}

function lookUp(cluster: DemoCluster, node: string): Promise<{ ms: number; misses: number }> {
  return withClient({ ...serverConfig(cluster, cluster.node(node)), ...inShop }, async (client) => {
    const sum = { ms: 0, misses: 0 };
    for (let done = 0; done < load.statements; done++) {
      const [{ rows }] = await Promise.all([client.query<Explained>(lookupsSql(load.lookups)), sleep(load.everyMs)]);
      const [plan] = (rows[0] as Explained)["QUERY PLAN"];
      sum.ms += plan["Execution Time"];
      sum.misses += plan.Plan["Shared Read Blocks"];
    }
    return sum;
  });
}

/** A standby that serves no reads has no reason to have these pages in its kernel's cache either. */
async function evictFromKernel(cluster: DemoCluster, node: string): Promise<void> {
  const sql = "SELECT pg_relation_filepath(name) AS path FROM unnest('{accounts, accounts_pkey}'::regclass[]) name";
  await ask(cluster, node, "CHECKPOINT", inShop);
  for (const { path } of await ask<{ path: string }>(cluster, node, sql, inShop)) {
    const file = join(cluster.node(node).pgdata, path);
    execFileSync("sync", [file]);
    execFileSync("dd", [`if=${file}`, "iflag=nocache", "count=0", "status=none"]);
  }
}

async function measureRound(cluster: DemoCluster, table: string, hasHook: boolean): Promise<Round> {
  await cluster.waitForHealthy(deadlineMs);
  const { primary: old } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== old);
  const knownOn = async (node: string) => {
    const sql = `SELECT n_dead_tup::int AS rows FROM pg_stat_user_tables WHERE relname = '${table}'`;
    return round(((await ask<{ rows: number }>(cluster, node, sql, inShop))[0]?.rows ?? 0) / deadRows, 2);
  };
  await ask(cluster, old, `CREATE TABLE ${table} AS SELECT generate_series(1, 100000) AS id`, inShop);
  await ask(cluster, old, `VACUUM ANALYZE ${table}`, inShop);
  await ask(cluster, old, `DELETE FROM ${table} WHERE id <= ${deadRows}`, inShop);
  const everyRow =
    "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT sum(balance) FROM accounts WHERE id > 0";
  await ask(cluster, old, everyRow, inShop);
  const before = await lookUp(cluster, old);
  const knownBefore = await knownOn(old);
  for (const node of standbys) await evictFromKernel(cluster, node);

  const [, { name, after }] = await Promise.all([
    succeed(cluster, old, "restart", "--rolling", "--yes"),
    cluster
      .waitForPrimary(standbys, deadlineMs)
      .then(async ({ name }) => ({ name, after: await lookUp(cluster, name) })),
  ]);
  if (hasHook) await awaitWarmUp(cluster, name, table);
  const result = {
    timeRatio: round(after.ms / before.ms, 1),
    missesBefore: before.misses,
    missesAfter: after.misses,
    knownBefore,
    knownAfter: await knownOn(name),
  };
  note(`${table}: ${JSON.stringify(result)}`);
  return result;
}

async function measure(cluster: DemoCluster, count: number): Promise<number> {
  await cluster.start();
  await ask(cluster, "a", "CREATE DATABASE shop");
  await ask(cluster, "a", accountsSql, inShop);
  await ask(cluster, "a", "VACUUM (FREEZE, ANALYZE) accounts", inShop);
  // Otherwise the restarted standbys would replay the table into their buffers.
  await ask(cluster, "a", "CHECKPOINT", inShop);
  const measureRounds = async (name: string, hasHook: boolean) => {
    const rounds: Round[] = [];
    while (rounds.length < count) rounds.push(await measureRound(cluster, `${name}_${rounds.length + 1}`, hasHook));
    const ratios = rounds.map(({ timeRatio }) => timeRatio);
    return { medianRatio: percentile(ratios, 50), worstRatio: Math.max(...ratios), rounds };
  };
  const plain = await measureRounds("plain", false);
  await installWarmUp(cluster);
  console.log(JSON.stringify({ plain, hook: await measureRounds("hook", true) }));
  return 0;
}

runBenchmark("promotion", async () => {
  const { values } = parseArgs({
    options: { rounds: { type: "string", default: "3" }, keep: { type: "boolean", default: false } },
  });
  const rounds = wholeNumber("--rounds", values.rounds);
  return inDirectory(values.keep, async (directory) => {
    const cluster = await createDemoCluster({ directory: join(directory, "c"), settings });
    return unlessStopped(measure(cluster, rounds)).finally(() => cluster.stop("immediate"));
  });
});
