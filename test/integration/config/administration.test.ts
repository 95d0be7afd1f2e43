// Restores of dumps, statements that need the agents' database to themselves, and files that are rewritten from a template.
import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runTool, tryTool } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, standing } from "../../support/checks.js";
import { pgReplica, psql } from "../../support/commands.js";

const { scenario } = useCluster({ replicationUser: "replicator", settings: { "pg_replica.synchronous": "quorum" } });

const dsnOf = (cluster: DemoCluster, node: string, database: string) =>
  `${cluster.nodeConnectionString(node)} dbname=${database}`;

async function run(cluster: DemoCluster, node: string, database: string, statement: string): Promise<string> {
  const { code, out, err } = await psql(cluster, dsnOf(cluster, node, database), statement);
  assert.equal(code, 0, `${statement}: ${err}`);
  return out;
}

/** Returns the messages of the statements that failed. */
async function restore(cluster: DemoCluster, node: string, dump: string): Promise<string[]> {
  const file = join(cluster.directory, "dump.sql");
  await writeFile(file, dump);
  const { code, stderr } = await tryTool("psql", ["-Xq", "-d", cluster.nodeConnectionString(node), "-f", file]);
  assert.equal(code, 0, stderr);
  return [...stderr.matchAll(/ERROR: +(.*)/g)].map(([, message = ""]) => message);
}

async function waitForMarker(cluster: DemoCluster, token: string): Promise<void> {
  const sql = `SELECT term || '.' || index FROM pg_replica.token WHERE shobj_description(0, 'pg_database') IS NULL`;
  for (const name of names(cluster)) {
    const isBack = async () => {
      const { out, err } = await psql(cluster, cluster.nodeConnectionString(name), sql);
      return out === token || `${out}${err}`;
    };
    await waitFor(`marker ${token} in the database of ${name}`, isBack, 60_000);
  }
}

/** Its checks include each node's logins to the others, and the privileges that a rewind needs. */
async function waitForDoctor(cluster: DemoCluster, pattern?: RegExp): Promise<void> {
  const agrees = async () => {
    const { code, out } = await pgReplica(cluster, "a", "doctor", "--strict");
    return (pattern === undefined ? code === 0 : pattern.test(out)) || out;
  };
  await waitFor(`doctor to report ${pattern ?? "nothing"}`, agrees, 60_000, 500);
}

scenario("pg_dumpall --clean of a plain server restores, and leaves the replication role working", async (cluster) => {
  const before = await standing(cluster);
  const plain = await (await new Server(await findPlace()).init()).start();
  let dump: string;
  try {
    await plain.query("CREATE ROLE replicator LOGIN PASSWORD 'other'; CREATE TABLE t AS SELECT 1 AS i");
    dump = await runTool("pg_dumpall", ["-d", plain.dsn, "--clean", "--if-exists"]);
  } finally {
    await plain.destroy();
  }
  await ask(cluster, before.primary, "CREATE TABLE t AS SELECT 2 AS i");
  const errors = await restore(cluster, before.primary, dump);
  assert.deepEqual(
    errors.filter((error) => !/current user cannot be dropped|role "\w+" already exists/.test(error)),
    ["cannot drop the replication role of pg_replica", "cannot redefine the replication role of pg_replica"],
  );
  assert.deepEqual(await ask(cluster, before.primary, "TABLE t"), [{ i: 1 }]);
  await waitForMarker(cluster, before.token);
  await waitForDoctor(cluster);
  assert.deepEqual(await standing(cluster), before);
});

scenario("pg_dump --clean of the agents' database restores without an error", async (cluster) => {
  const { primary, token } = await standing(cluster);
  const dump = await runTool("pg_dump", ["-d", cluster.nodeConnectionString(primary), "--clean"]);
  assert.match(dump, /DROP EXTENSION pg_replica/);
  assert.deepEqual(await restore(cluster, primary, dump), []);
  await waitForMarker(cluster, token);
});

scenario("the cluster fails over without its database, and ignores the old marker in a copy of it", async (cluster) => {
  const before = await standing(cluster);
  await run(cluster, before.primary, "template1", "CREATE DATABASE copy TEMPLATE postgres");
  await run(cluster, before.primary, "template1", "ALTER DATABASE postgres RENAME TO former");
  await run(cluster, before.primary, "former", "DROP EXTENSION pg_replica");
  // The SQL worker now runs in template1, which this statement copies.
  await run(cluster, before.primary, "former", "CREATE DATABASE other");
  const standbys = names(cluster).filter((name) => name !== before.primary);
  const inFormer = "SELECT count(*) FROM pg_stat_activity WHERE datname = 'former' AND backend_type ~ 'pg_replica'";
  for (const name of standbys) {
    const hasLeft = async () => (await psql(cluster, dsnOf(cluster, name, "other"), inFormer)).out === "0";
    await waitFor(`the agent of ${name} to leave the renamed database`, hasLeft, 30_000);
  }
  // New agents have never read the marker.
  for (const name of standbys) cluster.node(name).killAgent();
  await cluster.node(before.primary).killHost();

  const { name: primary } = await cluster.waitForPrimary(standbys);
  await run(cluster, primary, "other", "ALTER DATABASE copy RENAME TO postgres");
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  cluster.node(before.primary).startHost();
  await waitForMarker(cluster, after.token);
});

scenario("nodes whose files are rewritten from templates stay members, with the templates' values", async (cluster) => {
  const before = await standing(cluster);
  const [restarted = "", reloaded = ""] = names(cluster).filter((name) => name !== before.primary);
  const rewrite = async (name: string) => {
    const write = (file: string, text: string) => writeFile(join(cluster.node(name).pgdata, file), text);
    await write("postgresql.conf", "port = 1\nwal_keep_size = 64MB\nshared_preload_libraries = 'plpgsql'\n");
    await write("postgresql.auto.conf", "");
    await write("pg_hba.conf", "host all postgres samenet scram-sha-256\n");
  };
  await cluster.node(restarted).stopHost();
  await rewrite(restarted);
  cluster.node(restarted).startHost();
  for (const name of [reloaded, before.primary]) {
    await rewrite(name);
    await ask(cluster, name, "SELECT pg_reload_conf()");
  }
  const sql = "SELECT concat_ws(' ', current_setting('wal_keep_size'), current_setting('pg_replica.synchronous'))";
  for (const name of names(cluster)) {
    const { pgdata } = cluster.node(name);
    const isRepaired = async () =>
      (await readFile(join(pgdata, "pg_hba.conf"), "utf8")).includes('"replicator"') &&
      (await psql(cluster, cluster.nodeConnectionString(name), sql)).out === "64MB quorum";
    await waitFor(`the files of ${name} to be repaired and loaded`, isRepaired, 60_000);
  }
  assert.equal(await run(cluster, restarted, "postgres", "SHOW shared_preload_libraries"), "plpgsql, pg_replica");
  await ask(cluster, before.primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
  const streaming = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'";
  await waitFor("two standbys", async () => (await ask(cluster, before.primary, streaming)).length === 2, 60_000);
  await ask(cluster, before.primary, "INSERT INTO t VALUES (3)");
  assert.deepEqual(await standing(cluster), before);
});

scenario("doctor reports the parallel workers that pg_replica's own displace", async (cluster) => {
  await ask(cluster, "b", "ALTER SYSTEM SET max_parallel_workers = 11");
  await ask(cluster, "b", "SELECT pg_reload_conf()");
  await waitForDoctor(cluster, /takes 3 of max_worker_processes = 11/);
});
