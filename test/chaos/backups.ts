// Scheduled backups during the faults, and a restore of the last one at the end.
import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { endServersIn } from "../../src/features/backups/tasks/restore.js";
import { runTool } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";
import { backupsOf, setUpBackups, succeed } from "../support/backups.js";
import { names } from "../support/checks.js";
import { checksumsOfAll, differingTables, userTables } from "./checks/tables.js";
import { databasesOn } from "./equal-tables.js";
import type { Ask } from "./streams/tables.js";

const configure = (cluster: DemoCluster, node: string, ...settings: string[]) =>
  succeed(cluster, node, "config", "set", ...settings.map((one) => `backup.${one}`), "--yes");

/** Returns when the schedule has started a backup, so that even a short run has one during its faults. */
export async function startBackups(cluster: DemoCluster, slowdown: number): Promise<void> {
  await setUpBackups(cluster);
  const { jobs } = await backupsOf(cluster, "a");
  await configure(cluster, "a", "incremental_every=15s", "full_every=2min");
  await waitFor("a scheduled backup to start", async () => (await backupsOf(cluster, "a")).jobs > jobs);
  if (slowdown > 1)
    await configure(cluster, "a", `incremental_every=${15 * slowdown}s`, `full_every=${2 * slowdown}min`);
}

/**
 * No backup is taken for the occasion unless the last one asks for that, so the restore may cross the last faults.
 * @returns the number of jobs
 */
export async function expectRestorable(cluster: DemoCluster, withinMs: number): Promise<number> {
  const { name, pgdata } = await cluster.waitForPrimary(names(cluster));
  await configure(cluster, name, "incremental_every=off", "full_every=off");
  await waitFor("the running backup to end", async () => (await backupsOf(cluster, name)).running === null, withinMs);
  const { warnings = [] } = (await backupsOf(cluster, name)).lastBackup ?? {};
  if (warnings.some((text) => text.includes("Take another backup"))) await succeed(cluster, name, "backup", "now");
  const copy = join(cluster.directory, "copy");
  try {
    await succeed(cluster, name, "restore", "--into", copy, "-D", pgdata, "--bindir", cluster.bindir);
    const restored = await checksumsOfAll(databasesIn(copy, cluster.user), userTables);
    const expected = await checksumsOfAll(databasesOn(cluster, name), userTables);
    assert(expected.has("postgres.load_1"), "the primary has no tables to compare");
    const differing = differingTables(expected, restored);
    assert(differing.length === 0, `restored tables differ from the primary's: ${differing.join(", ")}`);
    console.error(`a restore has the primary's ${expected.size} databases and tables`);
  } finally {
    await endServersIn(join(copy, "data"));
  }
  return (await backupsOf(cluster, name)).jobs;
}

/** The copy admits only the servers' operating system user. */
function databasesIn(copy: string, user: string): (database: string) => Ask {
  return (database) => async (text) => {
    const server = ["-h", copy, "-p", "5432", "-U", user, "-d", database];
    return JSON.parse(
      await runTool("psql", ["-XAtq", ...server, "-c", `SELECT coalesce(json_agg(r), '[]') FROM (${text}) r`]),
    );
  };
}
