// How a standby cluster tells the failover of a server without pg_replica from its restore.
// @postgres 15

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { machine } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { architectureOf } from "../../../src/control/values/architecture.js";
import { inspectServer } from "../../../src/postgres/standby-cluster/remote.js";
import { createCluster } from "../../harness/cluster.js";
import { failoverTimeoutMs } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { copyTo } from "../../support/archives.js";
import { changeRole, startStandbyCluster, waitForDoctor, waitForValue } from "../../support/cluster-pair.js";

test("a promoted standby counts as a failover, but a server that has replayed only older commits does not", async (t) => {
  const create = async () => {
    const server = new Server(await findPlace());
    t.after(() => server.destroy());
    return server;
  };
  const [primary, standby, restored] = [await create(), await create(), await create()];
  await primary.init({ wal_keep_size: "128MB", autovacuum: "off" });
  await primary.start();
  for (const copy of [standby, restored]) await copy.initFromBackup(primary, ["-R"]);
  await standby.start();
  await primary.query("CREATE TABLE t ()");
  await restored.start();
  for (const copy of [standby, restored]) {
    await copy.waitForTrue("to_regclass('t') IS NOT NULL");
    await copy.query("SELECT pg_promote()");
  }
  const { failover, history, architecture, major } = await inspectServer(standby.dsn);
  assert.equal(architecture, major < 18 ? architectureOf(machine()) : undefined);
  assert.deepEqual(failover, { ...history.ancestors[0], to: 2 });
  assert.equal((await inspectServer(restored.dsn)).failover, undefined);
});

test("a standby cluster keeps its commits after a restore of the upstream, on the same or a new timeline", async (t) => {
  const cluster = await createCluster({ names: ["x"], failoverTimeoutMs });
  const plain = new Server(await findPlace({ name: "plain", directory: cluster.directory }));
  t.after(() => plain.destroy().then(() => cluster.destroy()));
  const path = (name: string) => join(cluster.directory, name);
  const node = cluster.node("x");
  const upstream = ["--upstream", `host=127.0.0.1 port=${plain.port} user=postgres passfile=${cluster.passfile}`];
  const rows = "SELECT string_agg(v, ' ' ORDER BY v) FROM t";
  const isKept = /lacks .*commits.* not known to have lost them in a failover/;
  /** Leaves the upstream stopped, without a commit that the standby cluster has. */
  const loseCommit = async () => {
    await plain.stop();
    execFileSync("cp", ["-a", plain.pgdata, path("snapshot")]);
    await plain.start();
    await plain.query("INSERT INTO t VALUES ('only here')");
    await waitForValue(cluster, rows, "1 only here");
    await plain.stop("immediate");
    await waitForValue(cluster, "SHOW primary_conninfo", "");
    rmSync(plain.pgdata, { recursive: true });
    execFileSync("mv", [path("snapshot"), plain.pgdata]);
  };
  await cluster.makeFiles();
  await plain.initdb(["--auth-host", "scram-sha-256", "--pwfile", path("password")], {
    listen_addresses: "127.0.0.1",
    fsync: "on",
    wal_log_hints: "on",
    wal_keep_size: "128MB",
  });
  await plain.start();
  await plain.query("CREATE TABLE t AS SELECT '1' AS v");
  await startStandbyCluster(cluster, upstream);

  await loseCommit();
  await plain.start();
  await plain.query("CREATE TABLE other AS SELECT generate_series(1, 10000)");
  await waitForDoctor(cluster, "x", isKept);
  await waitForValue(cluster, rows, "1 only here");
  const withArchive = [...upstream, "--restore-command", `cp ${path("archive")}/%f %p`];
  assert.equal((await changeRole(cluster, "x", "set-upstream", ...withArchive)).lossless, false);
  await waitForValue(cluster, rows, "1");
  await waitForValue(cluster, "SELECT status FROM pg_stat_wal_receiver", "streaming");

  // The archive gives the node the history of the restore, which PostgreSQL would follow at its next start.
  await loseCommit();
  plain.write("standby.signal", "");
  const archiving = `archive_mode = on\narchive_command = '${copyTo(path("archive"))}'\n`;
  plain.write("postgresql.auto.conf", plain.read("postgresql.auto.conf") + archiving);
  await plain.start();
  await plain.query("SELECT pg_promote()");
  await waitFor("the history file", () => existsSync(join(node.pgdata, "pg_wal", "00000002.history")), 60_000);
  await node.killHost();
  node.startHost();
  await waitForDoctor(cluster, "x", isKept);
  await waitForValue(cluster, rows, "1 only here");
  await changeRole(cluster, "x", "set-upstream", ...withArchive);
  await plain.query("INSERT INTO t VALUES ('2')");
  await waitForValue(cluster, rows, "1 2");
});
