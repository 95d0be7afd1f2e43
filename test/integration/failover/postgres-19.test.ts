// What PostgreSQL 19 adds, across changes of primary. The cluster runs with wal_level = replica.
// @postgres 19

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { after } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectSameAnswer, names } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { consume, deadlineMs, insert, roles, waitForCopies, waitUntilTrue } from "../../support/slots.js";

const settings = { wal_level: "replica", track_commit_timestamp: "on", authentication_timeout: "10min" };
const { scenario } = useCluster({ failoverTimeoutMs: 5000, isSecure: false, settings });

let publisher: Server | undefined;
after(() => publisher?.destroy());

async function switchOver(cluster: DemoCluster, to: string): Promise<void> {
  const attempt = async () => {
    const { code, err } = await pgReplica(cluster, to, "switchover", "--candidate", to, "--yes");
    return code === 0 || err;
  };
  await waitFor(`a switchover to ${to}`, attempt, deadlineMs);
  await cluster.waitForHealthy(deadlineMs);
}

async function waitForLevel(cluster: DemoCluster, level: string): Promise<void> {
  for (const name of names(cluster))
    await waitUntilTrue(cluster, name, `current_setting('effective_wal_level') = '${level}'`);
}

scenario("a logical slot survives, even on a standby that replays an earlier REPACK again", async (cluster) => {
  const { primary, next } = await roles(cluster);
  await ask(cluster, primary, "CREATE TABLE changes (n int PRIMARY KEY)");
  await ask(cluster, primary, "REPACK (CONCURRENTLY) changes");
  await waitForLevel(cluster, "replica");
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')");
  await insert(cluster, primary, 1);
  await waitForCopies(cluster, ["cdc"]);
  await cluster.node(next).killHost();
  cluster.node(next).startHost();
  await cluster.waitForHealthy(deadlineMs);

  await switchOver(cluster, next);
  await insert(cluster, next, 2);
  assert.deepEqual(await consume(cluster, next, "cdc"), ["1", "2"]);
  await ask(cluster, next, "SELECT pg_drop_replication_slot('cdc')");
  await waitForCopies(cluster, []);
  await waitForLevel(cluster, "replica");
});

scenario("a subscription with retain_dead_tuples continues, and only the primary has its slot", async (cluster) => {
  const { primary, next } = await roles(cluster);
  publisher = new Server(await findPlace());
  await publisher.init({ wal_level: "logical" });
  await publisher.start();
  await publisher.query("CREATE TABLE feed (n int); CREATE PUBLICATION p FOR TABLE feed");
  await ask(cluster, primary, "CREATE TABLE feed (n int)");
  const options = "retain_dead_tuples, copy_data = false";
  await ask(cluster, primary, `CREATE SUBSCRIPTION s CONNECTION '${publisher.dsn}' PUBLICATION p WITH (${options})`);
  const slot = "SELECT FROM pg_replication_slots WHERE slot_name = 'pg_conflict_detection'";
  const expectProgress = async (node: string, n: number) => {
    await publisher?.query(`INSERT INTO feed VALUES (${n})`);
    await waitUntilTrue(cluster, node, `${n} IN (TABLE feed)`);
    // The slot advances only after the worker has asked for the publisher's status.
    const rowAge = `SELECT age(xmin) FROM feed WHERE n = ${n}`;
    await waitUntilTrue(cluster, node, `EXISTS (${slot} AND age(xmin) < (${rowAge}))`);
  };
  await expectProgress(primary, 1);
  await switchOver(cluster, next);
  await expectProgress(next, 2);
  for (const name of names(cluster)) if (name !== next) await waitUntilTrue(cluster, name, `NOT EXISTS (${slot})`);
  await ask(cluster, next, "DROP SUBSCRIPTION s");
});

scenario("a promotion ends the sessions whose clients have stalled, and keeps an idle one", async (cluster) => {
  const { next } = await roles(cluster);
  const config = serverConfig(cluster, cluster.node(next));
  const login = connect(Number(config.port), String(config.host)).on("error", () => undefined);
  const startup = Buffer.from(`\0\0\0\0\0\x03\0\0user\0${cluster.user}\0\0`);
  startup.writeUInt32BE(startup.length);
  login.write(startup);
  await once(login, "data");
  await withClient(config, (idle) =>
    withClient(config, async (reader) => {
      reader.connection.stream.pause();
      const reading = reader.query("SELECT repeat('x', 10000) FROM generate_series(1, 10000)").catch(() => undefined);
      try {
        await waitUntilTrue(cluster, next, "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'ClientWrite')");
        await switchOver(cluster, next);
        await idle.query("INSERT INTO changes VALUES (3)");
      } finally {
        login.destroy();
        reader.connection.stream.destroy();
        await reading;
      }
    }),
  );
});

scenario("WAIT FOR LSN shows a client its own write, unless a failover has lost it", async (cluster) => {
  const { primary, next, other } = await roles(cluster);
  // Only in asynchronous mode can a failover lose an acknowledged write.
  await succeed(cluster, primary, "config", "set", "pg_replica.synchronous=async", "--yes");
  await waitUntilTrue(cluster, primary, "current_setting('synchronous_standby_names') = ''");
  const write = async (node: string, from: number, to = from) => {
    await insert(cluster, node, from, to);
    return String((await ask(cluster, node, "SELECT pg_current_wal_insert_lsn() AS lsn"))[0]?.lsn);
  };
  const read = (node: string, lsn: string, n: number, timeout = "1min") =>
    withClient(serverConfig(cluster, cluster.node(node)), async (client) => {
      const waited = await client.query(`WAIT FOR LSN '${lsn}' WITH (TIMEOUT '${timeout}', NO_THROW)`);
      return [waited.rows[0]?.status, (await client.query(`SELECT FROM changes WHERE n = ${n}`)).rowCount];
    });
  const kept = await write(primary, 10);
  for (const name of [next, other]) assert.deepEqual(await read(name, kept, 10), ["success", 1]);
  assert.deepEqual(await read(primary, kept, 10), ["not in recovery", 1]);

  for (const { pid } of await ask(cluster, primary, "SELECT pid FROM pg_stat_replication"))
    process.kill(pid, "SIGSTOP");
  const lost = await write(primary, 100, 3000);
  await cluster.node(primary).killHost();
  const { name: promoted } = await cluster.waitForPrimary([next, other]);
  const standby = promoted === next ? other : next;
  assert.deepEqual(await read(standby, kept, 10), ["success", 1]);
  assert.deepEqual(await read(promoted, lost, 100), ["not in recovery", 0]);
  assert.deepEqual(await read(standby, lost, 100, "100ms"), ["timeout", 0]);
  // A position names no timeline, so the new primary's WAL reaches it too.
  await write(promoted, 10_000, 20_000);
  assert.deepEqual(await read(standby, lost, 100), ["success", 0]);

  cluster.node(primary).startHost();
  await cluster.waitForHealthy(deadlineMs);
  await expectSameAnswer(cluster, "SELECT sum(n) FROM changes");
  assert.doesNotMatch(await cluster.node(primary).logTail(Number.MAX_SAFE_INTEGER), /copying everything/);
});
