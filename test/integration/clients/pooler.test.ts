// Switchovers that drain: through the generated PgBouncer, and without a pooler.
// @long

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { resetQuery } from "../../../src/features/proxy/cli/directory/sessions.js";
import { Pgbench } from "../../clients/pgbench.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";
import { debianProgram } from "../../support/debian-programs.js";
import { freeze } from "../../support/freeze.js";
import { trapPromotion } from "../../support/promotion-trap.js";
import { configure } from "../../support/settings.js";

let pooler: TestPooler;
after(() => pooler?.stop());
const { scenario } = useCluster({ failoverTimeoutMs: 5000, settings: { "pg_replica.synchronous": "quorum" } });

async function roles(cluster: DemoCluster) {
  const { primary } = await standing(cluster);
  const standby = names(cluster).find((name) => name !== primary) ?? "";
  const switchover = (...flags: string[]) => pgReplica(cluster, standby, "switchover", "--yes", ...flags);
  return { primary, standby, switchover, direct: serverConfig(cluster, cluster.node(primary)) };
}

/** The session ends with its server or pooler. */
async function session(config: pg.ClientConfig, sql: string): Promise<pg.Client> {
  const client = new pg.Client({ ...config, application_name: "report" }).on("error", () => {});
  await client.connect();
  await client.query(sql);
  return client;
}

scenario("without a pooler, a drain lets running transactions commit and holds back new ones", async (cluster) => {
  const { primary, standby, direct } = await roles(cluster);
  const late = await session(direct, "CREATE TABLE drained (id int)");
  const running = await session(direct, "BEGIN; INSERT INTO drained VALUES (1)");
  await ask(cluster, standby, `SELECT pg_replica.switchover('${standby}', '1min')`);
  const outcome = ask(cluster, standby, `CALL pg_replica.wait_for_switchover('${standby}')`);
  const ended = assert.rejects(async () => {
    for (;;) await late.query("SELECT pg_sleep(0.02)");
  }, /terminating connection/);
  const operator = await session({ ...direct, host: cluster.socketDirectory }, "SELECT");
  const held = "SELECT FROM pg_stat_activity WHERE wait_event = 'Promote'";
  await waitFor(`${primary} to hold a transaction`, async () => (await operator.query(held)).rowCount === 1, 30_000);
  await assert.rejects(operator.query("CALL pg_replica.wait_for_switchover()"), /cannot wait .* on the primary/);
  await running.query("INSERT INTO drained VALUES (2); COMMIT");
  await Promise.all([outcome, ended]);
  assert.deepEqual(await ask(cluster, standby, "DELETE FROM drained RETURNING id"), [{ id: 1 }, { id: 2 }]);
});

scenario("a slow checkpoint shows its progress, and can be canceled", async (cluster) => {
  const { primary, standby, switchover } = await roles(cluster);
  const [row] = await ask<{ pid: number }>(
    cluster,
    primary,
    "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'",
  );
  const thaw = freeze(row?.pid ?? assert.fail());
  try {
    const waiting = switchover();
    const shown = async () =>
      /in progress: writing a checkpoint: /.test((await pgReplica(cluster, standby, "list")).out);
    await waitFor("list to show the checkpoint", shown, 30_000);
    assert.equal((await switchover("--cancel")).code, 0);
    assert.match((await waiting).err, /writing a checkpoint.*canceled by an operator/s);
    await assert.rejects(ask(cluster, standby, "CALL pg_replica.wait_for_switchover()"), /canceled by an operator/);
  } finally {
    thaw();
  }
});

scenario("a failing pre_switchover cancels the switchover, and on_role_change can undo its work", async (cluster) => {
  const { primary, switchover } = await roles(cluster);
  const calls = join(cluster.directory, "calls");
  const hook = `echo $1 >> ${calls}; test $1 = primary; exit; :`;
  await configure(cluster, [primary], { "pg_replica.pre_switchover": hook, "pg_replica.on_role_change": hook });
  assert.match((await switchover()).err, /canceled: pg_replica.pre_switchover exited with 1/);
  await waitFor("on_role_change", () => readFileSync(calls, "utf8") === "switchover\nprimary\n", 30_000);
  await configure(cluster, [primary], { "pg_replica.pre_switchover": "", "pg_replica.on_role_change": "" });
});

scenario("pgbench gets no error through a canceled switchover, a forced one and a rolling restart", async (cluster) => {
  const { standby, direct, switchover } = await roles(cluster);
  pooler = await TestPooler.start(cluster);
  await Pgbench.initialize(cluster.bindir, direct, 1);
  const pgbench = Pgbench.start(cluster.bindir, pooler.config, 8, 40);
  try {
    await pgbench.commitsFor(1);
    const blocker = await session(pooler.config, "BEGIN");
    const canceled = await switchover("--drain-timeout", "1");
    assert.equal(canceled.code, 1);
    assert.match(canceled.err, /timed out after 1 s .*process \d+ .*"report", idle in transaction.*--force/s);
    await blocker.query("SELECT");
    const forced = await switchover("--drain-timeout", "3", "--force");
    assert.equal(forced.code, 0, forced.err);
    await assert.rejects(
      blocker.query("COMMIT"),
      /terminat|server conn crashed|not queryable|query_timeout|idle transaction timeout|ECONNRESET/,
    );
    await cluster.waitForHealthy();
    const restarted = await pgReplica(cluster, standby, "restart", "--rolling", "--yes");
    assert.equal(restarted.code, 0, restarted.err);
    await pgbench.commitsFor(1);
  } finally {
    assert.deepEqual((await pgbench.stop()).errors, [], pooler.log);
  }
});

scenario("in session mode, the reset for PgBouncer 1.21 also removes a client's named statements", async (cluster) => {
  await withClient(serverConfig(cluster, cluster.node("a")), async (client) => {
    for (const name of ["S_1", "PGBOUNCER_1"]) await client.query({ name, text: "SELECT 1" });
    await client.query(resetQuery("1.21.0"));
    assert.deepEqual((await client.query("SELECT name FROM pg_prepared_statements")).rows, [{ name: "PGBOUNCER_1" }]);
  });
});

scenario("prepared statements work through two switchovers with Debian 13's PgBouncer", async (cluster) => {
  const recent = await TestPooler.startProgram(cluster, debianProgram("pgbouncer"));
  // pgbench prepares synchronously, which would stop the other clients of its thread in mid-transaction during a pause.
  const pgbench = Pgbench.start(cluster.bindir, recent.config, 4, 40, ["-M", "prepared", "-j", "4"]);
  try {
    // The driver parses a named statement only once for each connection.
    const client = await session(recent.config, "SELECT");
    const text =
      "SELECT inet_server_port() + $1::int AS port, (SELECT count(*) FROM pg_prepared_statements) > 0 AS prepared";
    for (let round = 0; ; round++) {
      const { direct, switchover } = await roles(cluster);
      await pgbench.commitsFor(1);
      const { rows } = await client.query({ name: "port", text, values: [0] });
      assert.deepEqual(rows, [{ port: direct.port, prepared: true }]);
      if (round === 2) break;
      const switched = await switchover("--drain-timeout", "60");
      assert.equal(switched.code, 0, switched.err);
      await cluster.waitForHealthy();
    }
    const { out } = await pgReplica(cluster, (await roles(cluster)).standby, "doctor");
    assert.doesNotMatch(out, /pooler/);
  } finally {
    const { errors } = await pgbench.stop();
    await recent.stop();
    assert.deepEqual(errors, [], recent.log);
  }
});

scenario(
  "after a crash, new clients wait for the next primary, and an idle one keeps its connection",
  async (cluster) => {
    const { primary } = await roles(cluster);
    const idle = await session(pooler.config, "SELECT");
    const loggedBefore = pooler.log.length;
    const hasPaused = () => pooler.log.includes(" paused", loggedBefore);
    const standbys = names(cluster).filter((name) => name !== primary);
    // Otherwise the failover can end before a stalled controller hears of it.
    const trap = await trapPromotion(cluster, standbys, "waits");
    await Promise.all([
      waitFor("the controller to pause PgBouncer", hasPaused, 30_000),
      crashWhenReplicated(cluster, primary),
    ]).finally(trap.thaw);
    const config = { ...pooler.config, database: "template1" };
    for (const client of await Promise.all([session(config, "SELECT"), session(config, "SELECT")])) await client.end();
    await cluster.waitForPrimary(standbys);
    await pooler.ensureRunning();
    assert.equal((await idle.query("INSERT INTO drained VALUES (3)")).rowCount, 1);
    await trap.remove();
  },
);

scenario("neither a session pooler nor a controller that dies while paused blocks a switchover", async (cluster) => {
  const { switchover } = await roles(cluster);
  const other = await TestPooler.start(cluster, "--pool-mode", "session");
  try {
    const running = await session(other.config, "BEGIN; INSERT INTO drained VALUES (4)");
    const switched = switchover("--drain-timeout", "60");
    await waitFor("both poolers to pause", () => pooler.isPaused && other.isPaused, 30_000);
    await pooler.kill("controller");
    await waitFor("the watchdog to resume PgBouncer", () => !pooler.isPaused, 30_000);
    await running.query("COMMIT");
    assert.equal((await switched).code, 0);
    await other.ensureRunning();
    await pooler.ensureRunning();
  } finally {
    await other.stop();
  }
});

scenario("the pooler requires TLS and a password, and the agents require a registered key", async (cluster) => {
  const { primary } = await roles(cluster);
  const login = (change: pg.ClientConfig) => withClient({ ...pooler.config, ...change }, async () => {});
  await assert.rejects(login({ ssl: false }), /SSL required/);
  await assert.rejects(login({ password: "wrong" }), /authentication failed/);
  const generate = (directory: string, user: string) =>
    pgReplica(cluster, primary, "proxy", "setup", "--no-start", "--directory", directory, "--user", user);
  assert.match((await generate(pooler.directory, "o'brien")).err, /login role "o'brien" does not exist/);
  assert.match((await generate(cluster.directory, cluster.user)).err, /is not empty/);
  pooler.log = "";
  const id = /proxy key (\w+)/.exec((await generate(pooler.directory, cluster.user)).out)?.[1] ?? "";
  assert.equal((await pgReplica(cluster, primary, "proxy", "revoke", id)).code, 0);
  await waitFor("the controller to be rejected", () => /key is not registered/.test(pooler.log), 30_000);
});
