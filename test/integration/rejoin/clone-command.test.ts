// Nodes that are created by a clone command, and a cluster that is restored from a backup.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { writeNodeConfiguration } from "../../../src/postgres/config/settings.js";
import { own, runTool } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { command, pgReplica, psql } from "../../support/commands.js";
import { plainServer } from "../../support/plain-server.js";
import { configure } from "../../support/settings.js";

const { scenario } = useCluster({
  names: ["a", "b"],
  startWith: 1,
  settings: { archive_mode: "on", min_wal_size: "32MB", wal_keep_size: "0" },
});

const deadlineMs = 60_000;

async function joinB(cluster: DemoCluster, ...more: string[]): Promise<{ code: number | null; text: string }> {
  const from = ["--from", `127.0.0.1:${cluster.node("a").raftPort}`];
  const { code, out, err } = await command(
    cluster,
    "join",
    ...cluster.nodeArguments(cluster.node("b")),
    ...from,
    ...more,
  );
  return { code, text: `${out}\n${err}` };
}

/** Refused with that, whatever is left of the attempt is cleared away. */
async function expectRefused(cluster: DemoCluster, text: string, wanted: RegExp): Promise<void> {
  const { code, text: reported } = await joinB(cluster, "--clone-command", text);
  assert.equal(code, 1, reported);
  assert.match(reported, wanted);
  assert.match(reported, /\nhint: /);
  assert.equal(existsSync(join(cluster.node("b").pgdata, "PG_VERSION")), false, "nothing that would start");
}

/** The segment with which the backup begins goes to the archive, and from the server. */
async function moveOn(cluster: DemoCluster, backup: string, archive: string): Promise<void> {
  const label = readFileSync(join(backup, "backup_label"), "utf8");
  const start = /^START WAL LOCATION: \S+ \(file ([0-9A-F]{24})\)/.exec(label)?.[1];
  assert(start !== undefined, label);
  await configure(cluster, ["a"], { archive_command: `cp %p ${archive}/%f` });
  await waitFor(
    "the backup's WAL to be archived and removed",
    async () => {
      await ask(cluster, "a", "INSERT INTO kept SELECT count(*) + 1 FROM kept");
      await ask(cluster, "a", "SELECT pg_switch_wal()");
      await ask(cluster, "a", "CHECKPOINT");
      const [there] = await ask(cluster, "a", `SELECT name FROM pg_ls_waldir() WHERE name = '${start}'`);
      return (existsSync(join(archive, start)) && there === undefined) || `${start} is not archived, or still on a`;
    },
    deadlineMs,
  );
}

scenario("join runs a clone command and validates its result", async (cluster) => {
  const a = cluster.node("a");
  const b = cluster.node("b");
  const place = (name: string) => join(cluster.directory, name);
  const [backup, archive] = [place("backup"), place("archive")];
  mkdirSync(archive);
  own(archive);
  await ask(cluster, "a", "CREATE TABLE kept AS SELECT 1::bigint AS n");
  await runTool("pg_basebackup", ["-D", backup, "-c", "fast", "-X", "fetch", "-d", cluster.nodeConnectionString("a")]);
  const stranger = await new Server(await findPlace({ name: "stranger", directory: cluster.directory })).init();

  const restore = `cp -a ${backup}/. "$PG_REPLICA_TARGET"`;
  await expectRefused(
    cluster,
    "echo no such stanza >&2; exit 37",
    /error: the clone command failed: sh exited with status 37; last output:\n\s*no such stanza/,
  );
  await expectRefused(cluster, "true", /left no data directory in PG_REPLICA_TARGET \(.*\): no PG_VERSION/);
  await expectRefused(
    cluster,
    `cp -a ${stranger.pgdata}/. "$PG_REPLICA_TARGET"`,
    /restored another database: its system identifier is \d+, but the cluster's is \d+/,
  );
  await expectRefused(
    cluster,
    `${restore}; rm "$PG_REPLICA_TARGET/backup_label"`,
    /left no backup_label, and the copied server was in production/,
  );
  await moveOn(cluster, backup, archive);
  const bare = `${restore}; rm -f "$PG_REPLICA_TARGET"/pg_wal/0*`;
  await expectRefused(
    cluster,
    bare,
    /needs WAL starting at [0-9A-F]+\/[0-9A-F]+, but segment [0-9A-F]{24} is not available from its pg_wal, from node "a" or through/,
  );
  const wrong = await joinB(cluster, "--clone-fallback");
  assert.deepEqual([wrong.code, /--clone-fallback requires --clone-command/.test(wrong.text)], [2, true], wrong.text);

  const fallback = await joinB(cluster, "--clone-command", "exit 1", "--clone-fallback");
  assert.equal(fallback.code, 0, fallback.text);
  assert.match(fallback.text, /the clone command failed: .*; cloning the primary with pg_basebackup instead/s);
  const over = await joinB(cluster, "--clone-command", "true", "--yes");
  assert.equal(over.code, 2, over.text);
  assert.match(over.text, /--clone-command requires an empty directory/);
  await b.wipe();

  // As WAL-G leaves it: no WAL, and the configuration of a member, where an empty restore_command wins over the operator's own. The
  // command sees who asks, and for what.
  const seen = `echo "$PG_REPLICA_NODE $PG_REPLICA_SOURCE_NODE $PG_REPLICA_MAJOR $PG_REPLICA_SOURCE_DSN" > ${place("seen")}`;
  const fetches = `cd "$PG_REPLICA_TARGET"; echo "restore_command = 'cp ${archive}/%f %p'" >> postgresql.conf; echo "restore_command = ''" >> postgresql.auto.conf`;
  const dry = await joinB(cluster, "--clone-command", `${bare}; ${fetches}`, "--dry-run");
  assert.match(dry.text, /would do: clone a of cluster \S+ into \S+ with the clone command/);
  // It was to end at a point of which this WAL has nothing.
  const target = `echo "recovery_target_name = 'x'" >> "$PG_REPLICA_TARGET/postgresql.conf"; touch "$PG_REPLICA_TARGET/recovery.signal"`;
  // Its configuration names the primary's own places, and one that only the primary's machine has.
  const paths = [`data_directory = '${a.pgdata}'`, `hba_file = '${a.pgdata}/pg_hba.conf'`, "ident_file = '/nowhere/i'"];
  const places = paths.map((line) => `echo "${line}" >> "$PG_REPLICA_TARGET/postgresql.conf"`).join("; ");
  const done = await joinB(cluster, "--clone-command", `${bare}; ${fetches}; ${target}; ${places}; ${seen}`);
  assert.equal(done.code, 0, done.text);
  assert.match(done.text, /fetching the WAL segment [0-9A-F]{24} with the clone's restore_command/);
  assert.match(readFileSync(place("seen"), "utf8"), /^b a \d+ host=127\.0\.0\.1 port=/);
  b.startHost();
  await cluster.waitForHealthy(deadlineMs);
  await waitForText(() => b.logTail(1000), /ignoring leftover point-in-time recovery settings: recovery_target_name/);
  await waitForText(() => b.logTail(1000), /following a under token/);
  const files = await ask(
    cluster,
    "b",
    "SELECT current_setting('hba_file') AS hba, current_setting('ident_file') AS ident",
  );
  assert.deepEqual(files, [{ hba: join(b.pgdata, "pg_hba.conf"), ident: join(b.pgdata, "i") }]);
  await expectRows(cluster);
});

async function expectRows(cluster: DemoCluster): Promise<void> {
  const [row] = await ask<{ n: string }>(cluster, "a", "SELECT count(*) AS n FROM kept");
  await waitFor(
    "b to have the rows",
    async () => {
      const [copy] = await ask<{ n: string }>(cluster, "b", "SELECT count(*) AS n FROM kept");
      return copy?.n === row?.n || `${copy?.n} of ${row?.n}`;
    },
    deadlineMs,
  );
}

/** The steps of docs/operating/archiving.md, "Point-in-time recovery": the backup in the node's place, as data that belong to no cluster. */
async function restoreAlone(cluster: DemoCluster, node: DemoNode): Promise<void> {
  await node.wipe();
  execFileSync("cp", ["-a", join(cluster.directory, "backup"), node.pgdata]);
  await rm(join(node.pgdata, "pg_replica"), { recursive: true, force: true });
  await rm(join(node.pgdata, "standby.signal"), { force: true });
  writeNodeConfiguration(node.pgdata, { port: String(node.port) });
  const server = await plainServer(node).start([], { PG_REPLICA_DISABLE: "1" });
  const dropped = await psql(cluster, cluster.nodeConnectionString(node.name), "DROP EXTENSION pg_replica");
  assert.equal(dropped.code, 0, dropped.err);
  await server.stop();
}

scenario("a backup restored beside its cluster is not overwritten by that cluster", async (cluster) => {
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  const removed = await pgReplica(cluster, "a", "remove", "b", "--yes");
  assert.equal(removed.code, 0, removed.err);
  await b.stopService();
  await ask(cluster, "a", "INSERT INTO kept VALUES (-1)");
  await restoreAlone(cluster, b);
  // What the backup has of the first node's configuration leads to the living cluster.
  writeNodeConfiguration(b.pgdata, {
    "pg_replica.node_id": "b",
    "pg_replica.raft_port": String(b.raftPort),
    "pg_replica.http_port": String(b.httpPort),
    "pg_replica.advertise_dsn": cluster.nodeConnectionString("b"),
  });
  b.startHost();
  await waitFor(
    "b to stay out",
    async () => /joining it would overwrite the data\. To create/.test(await b.logTail(1000)),
    deadlineMs,
  );
  assert.deepEqual(
    (await a.view()).members.map(({ name }) => name),
    ["a"],
  );
  assert.deepEqual(await ask(cluster, "b", "SELECT n FROM kept"), [{ n: "1" }], "as it was restored");

  // As the message says.
  const secretFile = `${b.pgdata}.secret`;
  execFileSync("cp", ["-a", cluster.secretFile, secretFile]);
  writeFileSync(secretFile, "another secret of enough bytes\n");
  writeNodeConfiguration(b.pgdata, {
    "pg_replica.peers": `b=127.0.0.1:${b.raftPort}`,
    "pg_replica.secret_file": secretFile,
  });
  await ask(cluster, "b", "SELECT pg_reload_conf()");
  await cluster.waitForPrimary(["b"]);
  assert.notEqual((await b.view()).clusterId, (await a.view()).clusterId);
  assert.deepEqual(await ask(cluster, "b", "SELECT n FROM kept"), [{ n: "1" }]);
});

scenario("a cluster is restored from a backup, with a new cluster ID", async (cluster) => {
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  const before = await a.view();
  await ask(cluster, "a", "INSERT INTO kept VALUES (-1)");
  await Promise.all([a, b].map((node) => node.stopService()));
  await b.wipe();
  await restoreAlone(cluster, a);
  writeNodeConfiguration(a.pgdata, { "pg_replica.bootstrap": "on" });
  a.startHost();
  await cluster.waitForPrimary(["a"]);
  await cluster.join("b", "a");
  await cluster.waitForHealthy(deadlineMs);
  const after = await a.view();
  assert.notEqual(after.clusterId, before.clusterId);
  assert.deepEqual(
    [after.systemIdentifier, after.members.map(({ name }) => name)],
    [before.systemIdentifier, ["a", "b"]],
  );
  const rows = await ask<{ n: string }>(cluster, "a", "SELECT n FROM kept");
  assert.deepEqual(rows, [{ n: "1" }], "as it was at the time of the backup");
  await expectRows(cluster);
});
