// Logical replication through switchovers, and through the loss of the primary's host while the standbys lag.
// @postgres 14 18

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { after, before } from "node:test";
import { promisify } from "node:util";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { bindir } from "../../harness/installation.js";
import { asynchronous, useCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { deadlineMs, roles, switchOver, waitForCopies, waitUntilTrue } from "../../support/slots.js";

// A consumer gets ahead only of standbys that lag for longer than a failover allows by default.
const settings = { wal_level: "logical", "pg_replica.maximum_lag_time_on_failover": "10min" };
const { scenario } = useCluster({ failoverTimeoutMs: 5000, settings: { ...asynchronous, ...settings } });

let outside: Server;
before(async () => {
  outside = new Server(await findPlace());
  await outside.init({ wal_level: "logical", wal_retrieve_retry_interval: "200ms" });
  await outside.start();
});
after(() => outside?.destroy());

async function waitOutside(condition: string): Promise<void> {
  await waitFor(condition, async () => (await outside.value(`SELECT ${condition}`)) === true, deadlineMs);
}

async function waitForDoctor(cluster: DemoCluster, node: string, pattern: RegExp, isExpected = true): Promise<void> {
  const reports = async () => {
    const { out } = await pgReplica(cluster, node, "doctor");
    return pattern.test(out) === isExpected || out;
  };
  await waitFor(`doctor's report of ${pattern}`, reports, deadlineMs);
}

scenario("a consumer starts at a position of the new primary after two switchovers", async (cluster) => {
  const { primary, next } = await roles(cluster);
  await ask(cluster, primary, "CREATE TABLE late (n int)");
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('late', 'test_decoding')");
  for (const [from, to] of [
    [primary, next],
    [next, primary],
  ] as const) {
    await waitForCopies(cluster, ["late"]);
    await waitFor(
      `a switchover to ${to}`,
      async () => {
        const { code, err } = await pgReplica(cluster, from, "switchover", "--candidate", to, "--yes");
        return code === 0 || err;
      },
      deadlineMs,
    );
  }
  const insert = async (n: number) => {
    await ask(cluster, primary, `INSERT INTO late VALUES (${n})`);
    return String((await ask(cluster, primary, "SELECT pg_current_wal_lsn() AS lsn"))[0]?.lsn);
  };
  const range = ["-I", await insert(1), "-E", await insert(2)];
  const args = ["-d", cluster.nodeConnectionString(primary), "-S", "late", "--start", "--no-loop", "-f", "-", ...range];
  const { stdout } = await promisify(execFile)(join(bindir, "pg_recvlogical"), args, { timeout: deadlineMs });
  assert.deepEqual(stdout.match(/n\[integer\]:\d+/g), ["n[integer]:2"]);
  await waitUntilTrue(
    cluster,
    primary,
    "NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'late' AND active)",
  );
  await ask(cluster, primary, "SELECT pg_drop_replication_slot('late')");
});

scenario(
  "a subscription loses nothing, and a consumer that got ahead is refused until it is reset",
  async (cluster) => {
    const { primary, next, other } = await roles(cluster);
    for (const table of ["inbound", "outbound"]) {
      await outside.value(`CREATE TABLE ${table} (n int)`);
      await ask(cluster, primary, `CREATE TABLE ${table} (n int)`);
    }
    await outside.value("CREATE PUBLICATION inbound FOR TABLE inbound");
    await ask(cluster, primary, "CREATE PUBLICATION outbound FOR TABLE outbound");
    const subscription = (name: string, source: string) =>
      `CREATE SUBSCRIPTION ${name} CONNECTION '${source}' PUBLICATION ${name} WITH (copy_data = false)`;
    await ask(cluster, primary, subscription("inbound", outside.dsn));
    await outside.value(subscription("outbound", cluster.nodeConnectionString(primary)));
    await waitForCopies(cluster, ["outbound"]);
    for (const name of [next, other]) await waitUntilTrue(cluster, name, "EXISTS (SELECT FROM pg_subscription)");

    const receivers = await Promise.all(
      [next, other].map((name) => ask(cluster, name, "SELECT pid FROM pg_stat_wal_receiver")),
    );
    const signalReceivers = (signal: string) => receivers.flat().map(({ pid }) => process.kill(pid, signal));
    signalReceivers("SIGSTOP");
    try {
      const senders = "FROM pg_stat_replication WHERE application_name <> 'outbound'";
      await ask(cluster, primary, `SELECT pg_terminate_backend(pid) ${senders}`);
      await waitUntilTrue(cluster, primary, `NOT EXISTS (SELECT ${senders})`);
      await outside.value("INSERT INTO inbound VALUES (1)");
      await waitUntilTrue(cluster, primary, "1 IN (TABLE inbound)");
      await ask(cluster, primary, "INSERT INTO outbound SELECT 1 FROM generate_series(1, 1000)");
      // The consumer does not wait for ever. The subscription's confirmation still does.
      await waitOutside("1 IN (TABLE outbound)");
      await waitForDoctor(cluster, primary, /no standby that can be promoted is keeping up/);
      await cluster.node(primary).killHost();
    } finally {
      signalReceivers("SIGCONT");
    }

    const { name } = await cluster.waitForPrimary([next, other]);
    await waitUntilTrue(cluster, name, "1 IN (TABLE inbound)");
    assert.deepEqual(await ask(cluster, name, "TABLE inbound"), [{ n: 1 }]);

    await ask(cluster, name, "INSERT INTO outbound VALUES (2)");
    await outside.value(`ALTER SUBSCRIPTION outbound CONNECTION '${cluster.nodeConnectionString(name)}'`);
    const refusal = /a failover discarded its position/;
    await waitForDoctor(cluster, name, refusal);
    const hint = /restart it at ([0-9A-F]+\/[0-9A-F]+)/;
    await waitFor("the subscriber to log the error", () => hint.test(outside.log()), deadlineMs);

    await outside.value("ALTER SUBSCRIPTION outbound DISABLE");
    await waitOutside("NOT EXISTS (SELECT FROM pg_stat_subscription WHERE pid IS NOT NULL)");
    await outside.value(
      `SELECT pg_replication_origin_advance('pg_' || oid, '${hint.exec(outside.log())?.[1]}') FROM pg_subscription`,
    );
    await outside.value("ALTER SUBSCRIPTION outbound ENABLE");
    await waitOutside("2 IN (TABLE outbound)");
    await waitForDoctor(cluster, name, refusal, false);
    cluster.node(primary).startHost();
  },
);

scenario("an accepted loss disables the subscription, and a later switchover does not do so again", async (cluster) => {
  const { primary, next } = await roles(cluster);
  const isEnabled = async (node: string) =>
    (await ask(cluster, node, "SELECT subenabled FROM pg_subscription"))[0]?.subenabled;
  // From PostgreSQL 16 on, this consumer would go on reading from the former primary, and advance only that copy of its slot.
  await outside.value("ALTER SUBSCRIPTION outbound DISABLE");
  await waitOutside("NOT EXISTS (SELECT FROM pg_stat_subscription WHERE pid IS NOT NULL)");
  await waitForCopies(cluster, ["outbound"]);
  await succeed(cluster, primary, "pause", "--yes");
  await cluster.node(primary).killHost();
  await succeed(cluster, next, "failover", "--candidate", next, "--allow-data-loss", "--yes");
  await cluster.waitForPrimary([next]);
  assert.equal(await isEnabled(next), false);
  await waitForDoctor(cluster, next, /subscription "inbound" is disabled/);

  await ask(cluster, next, "ALTER SUBSCRIPTION inbound ENABLE");
  await succeed(cluster, next, "resume", "--yes");
  cluster.node(primary).startHost();
  await cluster.waitForHealthy(deadlineMs);
  await waitForCopies(cluster, ["outbound"]);
  await switchOver(cluster, primary);
  await outside.value("INSERT INTO inbound VALUES (3)");
  await waitUntilTrue(cluster, primary, "3 IN (TABLE inbound)");
});
