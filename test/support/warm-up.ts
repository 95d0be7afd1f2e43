// Follows "Warming up a new primary" in the manual, in a cluster that has a database "shop".
import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { runTool } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";
import { succeed } from "./backups.js";
import { ask, standing } from "./checks.js";
import { blocksIn } from "./manual.js";

const [schemaSql = "", script = "", setHooks = "", cronLine = ""] = blocksIn(
  "operating/switchover.md",
  "Warming up a new primary",
);
const installedPath = "/usr/local/bin/warm-up";
const wrapperOf = ({ directory }: DemoCluster) => join(directory, "warm-up-on-node");

/** The nodes share one machine, so a wrapper tells the unchanged script which server is its own. */
export async function installWarmUp(cluster: DemoCluster): Promise<void> {
  const { directory, socketDirectory, passfile, user, bindir, nodes } = cluster;
  const { primary } = await standing(cluster);
  await ask(cluster, primary, schemaSql, { database: "shop" });
  const wrapper = [
    "#!/bin/sh",
    `case $PG_REPLICA_NODE in ${nodes.map(({ name, port }) => `${name}) PGPORT=${port} ;;`).join(" ")} esac`,
    `export PGPORT PGHOST=${socketDirectory} PGUSER=${user} PGPASSFILE=${passfile} PATH=${bindir}:$PATH`,
    `exec ${join(directory, "warm-up")} "$@"`,
  ];
  await writeFile(join(directory, "warm-up"), `${script}\n`, { mode: 0o755 });
  await writeFile(wrapperOf(cluster), `${wrapper.join("\n")}\n`, { mode: 0o755 });
  const [, ...args] = setHooks.replaceAll(installedPath, wrapperOf(cluster)).split(" ");
  await succeed(cluster, primary, ...args, "--yes");
}

export async function runCronJob(cluster: DemoCluster, node: string): Promise<void> {
  const command = /^(?:\S+ +){5}postgres +(.*)/.exec(cronLine)?.[1] ?? assert.fail(cronLine);
  await runTool("/bin/sh", ["-c", command.replace(installedPath, wrapperOf(cluster))], { PG_REPLICA_NODE: node });
}

/** All nodes have the cluster's directory as their home. */
export function warmUpLog({ directory }: DemoCluster): Promise<string> {
  return readFile(join(directory, "warm-up.log"), "utf8").catch(() => "");
}

/** Waits until the hook has analyzed this table of "shop" on the node, and has ended. Returns the dead rows that autovacuum then sees. */
export async function awaitWarmUp(cluster: DemoCluster, node: string, table: string): Promise<number> {
  const sql = `
SELECT n_dead_tup::int AS rows FROM pg_stat_user_tables
 WHERE relname = '${table}' AND last_analyze IS NOT NULL
   AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'vacuumdb')`;
  const probe = async () => (await ask<{ rows: number }>(cluster, node, sql, { database: "shop" }))[0];
  return (await waitFor("the hook's ANALYZE", probe, 120_000, 250)).rows;
}
