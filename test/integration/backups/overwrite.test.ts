// @postgres 14
// A restore over a standby's data, for a database that does not fit twice.
import assert from "node:assert/strict";
import { renameSync, statSync } from "node:fs";
import { join } from "node:path";
import { useCluster } from "../../harness/scenario.js";
import { backupsOf, readyToArchive, succeed } from "../../support/backups.js";
import { pgReplica } from "../../support/commands.js";
import {
  addRow,
  asClient,
  prepareRestores,
  rowsEverywhere,
  subscribeSql,
  subscriptionSql,
} from "../../support/restores.js";

const { scenario } = useCluster({ failoverTimeoutMs: 8000, settings: readyToArchive });
let restoreOver: string[] = [];

scenario("the primary's data is never overwritten", async (cluster) => {
  await asClient(cluster, subscribeSql);
  await prepareRestores(cluster, "--option", "job-retry=0");
  restoreOver = ["restore", "--yes", "--to", await addRow(cluster, 1), "--overwrite"];
  await addRow(cluster, 2);
  const { code, err } = await pgReplica(cluster, "a", ...restoreOver, "a");
  assert.match(err, /cannot overwrite node "a"/);
  assert.equal(code, 2);
});

scenario(
  "after a failed restore, the old database runs again and the overwritten standby is cloned",
  async (cluster) => {
    const { lastBackup } = await backupsOf(cluster, "a");
    const files = join(cluster.directory, "repository/backup/main", lastBackup?.label ?? "", "bundle");
    renameSync(files, `${files}.lost`);
    const { err } = await pgReplica(cluster, "a", ...restoreOver, "b");
    renameSync(`${files}.lost`, files);
    assert.match(err, /could not restore backup/);
    assert.deepEqual(await rowsEverywhere(cluster), [1, 2]);
    assert.equal(await asClient(cluster, subscriptionSql), "true feed");
  },
);

scenario("a restore over a standby reuses its files, and gives every node the rows of its target", async (cluster) => {
  const file = join(cluster.node("c").pgdata, await asClient(cluster, "SELECT pg_relation_filepath('pg_proc')"));
  const { ino } = statSync(file);
  const { code, out, err } = await pgReplica(cluster, "a", ...restoreOver, "c");
  assert.equal(code, 0, err);
  assert.match(out, /The data of c will be overwritten.*subscriptions will be disabled/s);
  assert.match(out + err, /disabled subscription "feed".*ALTER SUBSCRIPTION/);
  assert.equal(statSync(file).ino, ino);
  assert.deepEqual(await rowsEverywhere(cluster), [1]);
});

scenario(
  "a subscription stays disabled after a restore that discards commits, but not after one that keeps all",
  async (cluster) => {
    assert.equal(await asClient(cluster, subscriptionSql), "false feed");
    await asClient(cluster, "ALTER SUBSCRIPTION feed ENABLE");
    assert.match(await succeed(cluster, "a", "restore", "--yes", "--to", "latest"), /No commit will be discarded/);
    assert.equal(await asClient(cluster, subscriptionSql), "true feed");
  },
);
