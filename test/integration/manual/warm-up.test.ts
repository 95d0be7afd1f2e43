// What a new primary lacks, and the manual's hook that restores it.

import assert from "node:assert/strict";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { succeed } from "../../support/backups.js";
import { ask, names, standing } from "../../support/checks.js";
import { awaitWarmUp, installWarmUp, runCronJob, warmUpLog } from "../../support/warm-up.js";

const { scenario, cluster: running } = useCluster({ failoverTimeoutMs: 4000, settings: { autovacuum_naptime: "1s" } });

const primary = async () => (await standing(running())).primary;
const sql = async (text: string) => ask(running(), await primary(), text, { database: "shop" });
const count = async (query: string) => Number((await sql(`SELECT (${query}) AS count`))[0]?.count);

/** ANALYZE reads a table's pages too, so only its index shows what pg_prewarm has loaded. */
const cachedShare = (index: string) =>
  count(`SELECT round(count(*) * 8192.0 / pg_relation_size('${index}'), 1) FROM warm_up.pg_buffercache
          WHERE relfilenode = pg_relation_filenode('${index}') AND relforknumber = 0`);

/** Makes a table with 6,000 dead rows, and an index that is in the primary's buffers if it is read. */
async function fill(table: string, isRead = true): Promise<void> {
  await sql(`CREATE TABLE ${table} WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 20000) AS id`);
  await sql(`CREATE INDEX ${table}_id ON ${table} (id)`);
  await sql(`DELETE FROM ${table} WHERE id % 10 < 3`);
  if (isRead) await sql(`SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT FROM ${table} WHERE id > 0`);
}

const deadRows = (table: string) => count(`SELECT n_dead_tup FROM pg_stat_user_tables WHERE relname = '${table}'`);

scenario("a new primary does not know of the dead rows that its predecessor has counted", async (cluster) => {
  await ask(cluster, "a", "CREATE DATABASE shop");
  await fill("unknown");
  await waitFor("the count of dead rows", async () => (await deadRows("unknown")) === 6000);
  await succeed(cluster, "a", "switchover", "--candidate", "b", "--yes");
  assert.equal(await deadRows("unknown"), 0);
});

scenario("after a rolling restart, the hook loads the old primary's pages, and autovacuum resumes", async (cluster) => {
  await installWarmUp(cluster);
  await fill("hot");
  await fill("idle", false);
  // Otherwise the restarted standbys would replay the new indexes into their buffers.
  await sql("CHECKPOINT");
  await succeed(cluster, "a", "restart", "--rolling", "--yes");
  assert.notEqual(await primary(), "b");
  await awaitWarmUp(cluster, await primary(), "idle");
  assert.equal(await deadRows("idle"), 6000);
  assert.deepEqual([await cachedShare("hot_id"), await cachedShare("idle_id")], [1, 0]);

  await sql("ALTER TABLE idle RESET (autovacuum_enabled)");
  const vacuums = "SELECT autovacuum_count FROM pg_stat_user_tables WHERE relname = 'idle'";
  await waitFor("autovacuum", async () => (await count(vacuums)) > 0);
});

scenario("after a failover, the hook uses the list from cron, although tables have gone since", async (cluster) => {
  for (const table of ["dropped", "emptied", "later"]) await fill(table);
  for (const node of names(cluster)) await runCronJob(cluster, node);
  await sql("DROP TABLE dropped; TRUNCATE emptied");
  await sql("CHECKPOINT");
  const old = cluster.node(await primary());
  const standbys = names(cluster).filter((node) => node !== old.name);
  for (const node of standbys) await succeed(cluster, old.name, "restart", node, "--yes");
  await cluster.waitForHealthy();
  await old.killHost();
  const { name } = await cluster.waitForPrimary(standbys);
  await awaitWarmUp(cluster, name, "later");
  assert.equal(await cachedShare("later_id"), 1);
  assert.doesNotMatch(await warmUpLog(cluster), /error/i);
});
