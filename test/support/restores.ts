// A table whose rows show which point a restore has reached, for its tests and for bench/lifecycle.sh.
import assert from "node:assert/strict";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { setUpBackups } from "./backups.js";
import { expectSameAnswer, expectStreaming, names } from "./checks.js";
import { psql } from "./commands.js";

const limitMs = 3_600_000;

/** Runs through the connection string that clients had before any restore. */
export async function asClient(cluster: DemoCluster, sql: string): Promise<string> {
  const { code, out, err } = await psql(cluster, cluster.connectionString(), sql);
  assert.equal(code, 0, err);
  return out.trim();
}

/** Creates the table, and takes a backup that precedes every later time. */
export async function prepareRestores(cluster: DemoCluster, ...more: string[]): Promise<void> {
  await asClient(cluster, "CREATE TABLE marks (id int PRIMARY KEY)");
  await setUpBackups(cluster, ...more);
  // A backup's time is known only to the second.
  const afterMs = Date.now() + 1000;
  await waitFor("the backup's second to pass", async () => Date.now() > afterMs);
}

/** Commits a row that every running standby has. @returns a time after that commit */
export async function addRow(cluster: DemoCluster, id: number): Promise<string> {
  await asClient(cluster, `INSERT INTO marks VALUES (${id})`);
  const behind = `SELECT count(*) FROM pg_stat_replication WHERE flush_lsn < '${await asClient(cluster, "SELECT pg_current_wal_lsn()")}'`;
  await waitFor("the standbys to receive the row", async () => (await asClient(cluster, behind)) === "0", limitMs);
  return asClient(cluster, "SELECT clock_timestamp()");
}

export async function rowsOnPrimary(cluster: DemoCluster): Promise<number[]> {
  return JSON.parse(
    await asClient(cluster, "SELECT coalesce(array_to_json(array_agg(id ORDER BY id)), '[]') FROM marks"),
  );
}

/** Waits until every node has caught up by itself, and requires that they agree. */
export async function rowsEverywhere(cluster: DemoCluster, withinMs = 90_000): Promise<number[]> {
  await cluster.waitForHealthy(withinMs);
  await expectStreaming(cluster);
  return (await expectSameAnswer<{ id: number }>(cluster, "SELECT id FROM marks ORDER BY id")).map(({ id }) => id);
}

/** Creates an enabled subscription whose publisher does not exist. */
export const subscribeSql = `SET client_min_messages = error;
  CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION feed WITH (connect = false);
  ALTER SUBSCRIPTION feed ENABLE`;
export const subscriptionSql = "SELECT concat_ws(' ', subenabled::text, subslotname) FROM pg_subscription";

/** Kills the primary's host, and waits for its successor. @returns the killed node */
export async function losePrimary(cluster: DemoCluster): Promise<DemoNode> {
  const primary = await cluster.waitForPrimary(names(cluster));
  await primary.killHost();
  await cluster.waitForPrimary(names(cluster).filter((name) => name !== primary.name));
  return primary;
}

/** Gives a database the catalog entry and the table of that release of pg_cron, with one active job. */
export const cronSql = (version: string) => `CREATE EXTENSION tcn;
  UPDATE pg_extension SET extname = 'pg_cron', extversion = '${version}' WHERE extname = 'tcn';
  CREATE SCHEMA cron; CREATE TABLE cron.job AS SELECT true AS active`;
