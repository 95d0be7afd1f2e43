// Scheduled backups during the faults, and a restore of the last one at the end.
import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { endServersIn } from "../../src/features/backups/tasks/restore.js";
import { runTool } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";
import { backupsOf, setUpBackups, succeed } from "../support/backups.js";
import { names } from "../support/checks.js";
import { psql } from "../support/commands.js";

const contentsSql = `
SELECT relname, query_to_xml(format('SELECT count(*), md5(string_agg(t::text, '','' ORDER BY t::text)) FROM %s t', oid::regclass), false, true, '')
  FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY 1`;

const configure = (cluster: DemoCluster, node: string, ...settings: string[]) =>
  succeed(cluster, node, "config", "set", ...settings.map((one) => `backup.${one}`), "--yes");

/** Returns when the schedule has started a backup, so that even a short run has one during its faults. */
export async function startBackups(cluster: DemoCluster): Promise<void> {
  await setUpBackups(cluster);
  const { jobs } = await backupsOf(cluster, "a");
  await configure(cluster, "a", "incremental_every=15s", "full_every=2min");
  await waitFor("a scheduled backup to start", async () => (await backupsOf(cluster, "a")).jobs > jobs);
}

/** No backup is taken for the occasion, so the restore may cross the last faults. @returns the number of jobs */
export async function expectRestorable(cluster: DemoCluster, withinMs: number): Promise<number> {
  const { name, pgdata } = await cluster.waitForPrimary(names(cluster));
  await configure(cluster, name, "incremental_every=off", "full_every=off");
  await waitFor("the running backup to end", async () => (await backupsOf(cluster, name)).running === null, withinMs);
  const copy = join(cluster.directory, "copy");
  try {
    await succeed(cluster, name, "restore", "--into", copy, "-D", pgdata, "--bindir", cluster.bindir);
    const restored = await runTool("psql", ["-XAtq", "-h", copy, "-p", "5432", "-U", cluster.user, "-c", contentsSql]);
    const { out, err } = await psql(cluster, cluster.nodeConnectionString(name), contentsSql);
    assert.notEqual(out, "", `the primary has no tables to compare: ${err}`);
    assert.equal(restored.trim(), out, "the restored tables differ from the primary's");
  } finally {
    await endServersIn(join(copy, "data"));
  }
  return (await backupsOf(cluster, name)).jobs;
}
