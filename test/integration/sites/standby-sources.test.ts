// A standby cluster that follows the archive of a server without pg_replica, then the server itself, and finally replaces it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, mkdtempSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { serverAccount } from "../../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { createCluster } from "../../harness/cluster.js";
import { failoverTimeoutMs } from "../../harness/scenario.js";
import { ask } from "../../support/checks.js";
import { changeRole, startStandbyCluster, waitForStandbyCluster, waitForValue } from "../../support/cluster-pair.js";
import { pgReplica } from "../../support/commands.js";

const cluster = await createCluster({
  directory: mkdtempSync(join(tmpdir(), "pgr-")),
  names: ["x", "y", "z"],
  failoverTimeoutMs,
});
const port = await freePort();
const path = (name: string) => join(cluster.directory, name);
const run = (program: string, ...args: string[]) =>
  execFileSync(program === "mkdir" ? program : join(cluster.bindir, program), args, {
    ...serverAccount(),
    cwd: cluster.directory,
    env: { PATH: process.env.PATH, PGPASSFILE: cluster.passfile },
    stdio: "pipe",
  });
const dsn = `host=127.0.0.1 port=${port} user=postgres passfile=${cluster.passfile}`;
const sql = (...statements: string[]) => run("psql", "-X", "-d", dsn, ...statements.flatMap((text) => ["-c", text]));
const rows = "SELECT string_agg(v, ' ' ORDER BY v) FROM t";
let isRunning = false;

after(async () => {
  if (isRunning) run("pg_ctl", "-D", path("plain"), "-m", "immediate", "stop");
  await cluster.destroy();
});

test("a standby cluster follows an archive, then a plain primary, and is promoted in its place", async () => {
  await cluster.makeFiles();
  run("mkdir", path("archive"));
  run("initdb", "-D", path("plain"), "-U", "postgres", "-A", "scram-sha-256", "--pwfile", path("password"));
  const settings = [
    `port = ${port}`,
    `unix_socket_directories = '${cluster.socketDirectory}'`,
    "archive_mode = on",
    `archive_command = 'cp %p ${path("archive")}/%f'`,
  ];
  appendFileSync(path("plain/postgresql.conf"), `${settings.join("\n")}\n`);
  run("pg_ctl", "-D", path("plain"), "-l", path("plain.log"), "-w", "start");
  isRunning = true;
  sql("CREATE TABLE t AS SELECT '1' AS v");
  run("pg_basebackup", "-d", dsn, "-D", path("backup"), "-X", "none", "-c", "fast");

  const restore = `KEY=hunter2 cp ${path("archive")}/%f %p`;
  const options = ["--restore-command", restore, "--clone-command", `cp -a ${path("backup")}/. "$PG_REPLICA_TARGET"`];
  await startStandbyCluster(cluster, [...options, "--set", "archive_mode=off"]);
  sql("INSERT INTO t VALUES ('2')", "SELECT pg_switch_wal()");
  await waitForValue(cluster, rows, "1 2");
  const first = await waitForStandbyCluster(cluster);
  await first.killHost();
  sql("INSERT INTO t VALUES ('3')", "SELECT pg_switch_wal()");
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

  sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()");
  assert.match(
    (await pgReplica(cluster, "y", "set-upstream", "--upstream", dsn, "--yes")).err,
    /would count as a synchronous standby/,
  );
  sql("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()");
  await changeRole(cluster, "y", "set-upstream", "--upstream", dsn);
  sql("INSERT INTO t VALUES ('4')");
  await waitForValue(cluster, rows, "1 2 3 4");

  run("pg_ctl", "-D", path("plain"), "-m", "fast", "-w", "stop");
  isRunning = false;
  const { node } = await changeRole(cluster, "y", "promote-cluster", "--allow-data-loss");
  await ask(cluster, String(node), "INSERT INTO t VALUES ('5')");
  await waitForValue(cluster, rows, "1 2 3 4 5");
  await cluster.waitForHealthy();
  for (const { pgdata } of cluster.nodes) {
    for (const file of ["pg_replica.conf", "postgresql.auto.conf"])
      assert.doesNotMatch(readFileSync(join(pgdata, file), "utf8"), /hunter2/);
  }
});
