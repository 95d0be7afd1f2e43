// A standby cluster that follows the archive of a server without pg_replica, then the server itself, and finally replaces it.

import assert from "node:assert/strict";
import { chmodSync, readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { createCluster } from "../../harness/cluster.js";
import { runTool } from "../../harness/installation.js";
import { failoverTimeoutMs } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { copyTo } from "../../support/archives.js";
import { ask } from "../../support/checks.js";
import {
  changeRole,
  startStandbyCluster,
  waitForDoctor,
  waitForStandbyCluster,
  waitForValue,
} from "../../support/cluster-pair.js";
import { pgReplica } from "../../support/commands.js";

const cluster = await createCluster({ names: ["x", "y", "z"], failoverTimeoutMs });
const plain = new Server(await findPlace({ name: "plain", directory: cluster.directory }));
const path = (name: string) => join(cluster.directory, name);
const dsn = `host=127.0.0.1 port=${plain.port} user=postgres passfile=${cluster.passfile}`;
const rows = "SELECT string_agg(v, ' ' ORDER BY v) FROM t";

async function sql(...statements: string[]): Promise<void> {
  for (const statement of statements) await plain.query(statement);
}

after(async () => {
  await plain.destroy();
  await cluster.destroy();
});

test("a standby cluster follows an archive, then a plain primary, and is promoted in its place", async () => {
  await cluster.makeFiles();
  await plain.initdb(["--auth-host", "scram-sha-256", "--pwfile", path("password")], {
    listen_addresses: "127.0.0.1",
    // The cluster inherits these settings.
    fsync: "on",
    archive_mode: "on",
    archive_command: copyTo(path("archive")),
  });
  await plain.start();
  await sql("CREATE TABLE t AS SELECT '1' AS v");
  await runTool("pg_basebackup", ["-d", dsn, "-D", path("backup"), "-X", "none", "-c", "fast", "--no-sync"]);

  const restore = `KEY=hunter2 cp ${path("archive")}/%f %p`;
  const options = ["--restore-command", restore, "--clone-command", `cp -a ${path("backup")}/. "$PG_REPLICA_TARGET"`];
  await startStandbyCluster(cluster, [...options, "--set", "archive_mode=off"]);
  await sql("INSERT INTO t VALUES ('2')", "SELECT pg_switch_wal()");
  await waitForValue(cluster, rows, "1 2");
  const first = await waitForStandbyCluster(cluster);
  await first.killHost();
  await sql("INSERT INTO t VALUES ('3')", "SELECT pg_switch_wal()");
  await waitForValue(
    cluster,
    rows,
    "1 2 3",
    cluster.nodes.filter((node) => node !== first),
  );
  first.startHost();
  await waitForStandbyCluster(cluster);
  for (const page of ["patroni", "cluster", "history", "config", "metrics"]) {
    assert.doesNotMatch(await (await fetch(`http://127.0.0.1:${first.httpPort}/${page}`)).text(), /hunter2/);
  }
  assert.doesNotMatch(JSON.stringify(await first.view()), /hunter2/);

  assert.equal((await first.view()).self.lagBytes, null, "an archive does not tell how far the upstream is");
  chmodSync(path("archive"), 0);
  const report = await waitForDoctor(cluster, "y", /archive cannot be read: .*Permission denied/);
  assert.doesNotMatch(report, /hunter2/);
  chmodSync(path("archive"), 0o700);
  renameSync(path("archive"), path("moved"));
  await waitForDoctor(cluster, "y", /finds none of the recent WAL/);
  renameSync(path("moved"), path("archive"));

  await sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()");
  assert.match(
    (await pgReplica(cluster, "y", "set-upstream", "--upstream", dsn, "--yes")).err,
    /would count as a synchronous standby/,
  );
  await sql("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()");
  await changeRole(cluster, "y", "set-upstream", "--upstream", dsn);
  await sql("INSERT INTO t VALUES ('4')");
  await waitForValue(cluster, rows, "1 2 3 4");
  // The established stream continues, so only a new login shows the fault.
  plain.write("pg_hba.conf", `host replication all all reject\n${plain.read("pg_hba.conf")}`);
  await sql("SELECT pg_reload_conf()");
  await waitForDoctor(cluster, "y", /upstream's server at .* refuses this node's login \(hba\)/);

  // Only the archive gets the last commits, and the paused leader does not fetch them.
  await changeRole(cluster, "y", "set-upstream", "--restore-command", restore);
  await sql("CREATE TABLE late (i int)", "SELECT pg_switch_wal()");
  await waitForValue(cluster, "SELECT count(*)::int FROM late", 0);
  const leader = await waitForStandbyCluster(cluster);
  await waitForValue(cluster, "SELECT current_setting('restore_command') <> ''", true, [leader]);
  await ask(cluster, leader.name, "SELECT pg_wal_replay_pause()");
  for (const i of [1, 2, 3, 4]) await sql(`INSERT INTO late VALUES (${i})`, "SELECT pg_switch_wal()");
  await plain.stop();
  const early = await pgReplica(cluster, "y", "promote-cluster", "--allow-data-loss", "--yes", "--timeout", "1");
  assert.match(early.err, /but the archive/);
  await ask(cluster, leader.name, "SELECT pg_wal_replay_resume()");
  const { node, warnings } = await changeRole(cluster, "y", "promote-cluster", "--allow-data-loss");
  assert.doesNotMatch(String(warnings), /archive/);
  await waitForValue(cluster, "SELECT count(*)::int FROM late", 4);
  await ask(cluster, String(node), "INSERT INTO t VALUES ('5')");
  await waitForValue(cluster, rows, "1 2 3 4 5");
  await cluster.waitForHealthy();
  for (const { pgdata } of cluster.nodes) {
    for (const file of ["pg_replica.conf", "postgresql.auto.conf"])
      assert.doesNotMatch(readFileSync(join(pgdata, file), "utf8"), /hunter2/);
  }
});
