// Users' replication slots and unarchived WAL across changes of primary.
// @postgres 16 17
// @long

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { major } from "../../harness/installation.js";
import { asynchronous, useCluster } from "../../harness/scenario.js";
import { needsPostgres } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, standing } from "../../support/checks.js";
import { succeed } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";
import {
  consume,
  deadlineMs,
  insert,
  numbers,
  roles,
  switchOver,
  waitForCopies,
  waitUntilTrue,
} from "../../support/slots.js";

const needsFailoverSlots = needsPostgres(17);
const { scenario } = useCluster({
  failoverTimeoutMs: 5000,
  settings: {
    ...asynchronous,
    wal_level: "logical",
    archive_mode: "on",
    // Like the example in PostgreSQL's manual, this rejects a file that the archive already has.
    archive_command: "test ! -e ../away && test ! -e ../%f && touch ../%f",
  },
});

interface Slot {
  name: string;
  failover: boolean;
  synced: boolean;
  confirmed: string;
}

/** The failover slot, once it is persistent. */
const slotsSql = `
SELECT s.r ->> 'slot_name' AS name, coalesce((s.r ->> 'failover')::bool, false) AS failover,
  coalesce((s.r ->> 'synced')::bool, false) AS synced, s.r ->> 'confirmed_flush_lsn' AS confirmed
FROM (SELECT to_jsonb(p) AS r FROM pg_replication_slots p WHERE slot_name = 'sub' AND NOT temporary) s`;
const slots = (cluster: DemoCluster, node: string) => ask<Slot>(cluster, node, slotsSql);

async function standbySlots(cluster: DemoCluster, node: string): Promise<string> {
  const [row] = await ask<{ value: string }>(
    cluster,
    node,
    "SELECT coalesce(current_setting('synchronized_standby_slots', true), '') AS value",
  );
  return row?.value ?? "";
}

/** Members' slots that are in use on the primary, as `synchronized_standby_slots` names them. */
async function streamingSlots(cluster: DemoCluster, primary: string): Promise<string> {
  const rows = await ask<{ slot_name: string }>(
    cluster,
    primary,
    "SELECT slot_name FROM pg_replication_slots WHERE active AND slot_name LIKE 'pg\\_replica\\_%' ORDER BY 1",
  );
  return rows.map((row) => row.slot_name).join(", ");
}

/** Subscribes on the primary, and uses the slot until every standby has it too. */
async function makeFailoverSlot(cluster: DemoCluster, primary: string): Promise<void> {
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('sub', 'test_decoding', false, false, true)");
  const standbys = names(cluster).filter((name) => name !== primary);
  await waitFor(
    "the slot to be synchronized on every standby",
    async () => {
      // A standby takes it over when the primary's has moved past what the standby has.
      await withClient(serverConfig(cluster, cluster.node(primary)), (client) => client.query("CHECKPOINT"));
      await consume(cluster, primary, "sub");
      for (const standby of standbys) {
        const [slot] = await slots(cluster, standby);
        if (slot?.synced !== true) return `${standby} has ${JSON.stringify(slot ?? null)}`;
      }
      return true;
    },
    deadlineMs,
  );
}

async function checkFailoverSlot(cluster: DemoCluster): Promise<void> {
  const { primary } = await standing(cluster);
  const [next = "", other = ""] = names(cluster).filter((name) => name !== primary);
  await makeFailoverSlot(cluster, primary);

  const bothStream = async (node: string) => {
    const [wanted, have] = [await streamingSlots(cluster, node), await standbySlots(cluster, node)];
    return (wanted.split(", ").length === 2 && have === wanted) || `"${have}" is set, "${wanted}" stream`;
  };
  await waitFor("both standbys to be waited for", () => bothStream(primary), deadlineMs);

  await insert(cluster, primary, 1, 10);
  assert.deepEqual(await consume(cluster, primary, "sub"), numbers(1, 10));
  const [{ confirmed } = { confirmed: "" }] = await slots(cluster, primary);
  await waitFor(
    "the standby's slot to be where the subscriber is",
    async () => {
      const [slot] = await slots(cluster, next);
      return slot?.confirmed === confirmed || `it is at ${slot?.confirmed}, the primary's at ${confirmed}`;
    },
    deadlineMs,
  );

  // A standby that is gone stops no subscriber for long.
  await cluster.node(other).killHost();
  await insert(cluster, primary, 11, 15);
  await waitFor(
    "the dead standby to be left out",
    async () => (await standbySlots(cluster, primary)) === (await streamingSlots(cluster, primary)),
    deadlineMs,
  );
  cluster.node(other).startHost();
  await cluster.waitForHealthy();

  await switchOver(cluster, next);
  await insert(cluster, next, 16, 20);
  assert.deepEqual(await consume(cluster, next, "sub"), numbers(11, 20), "nothing is missing and nothing comes twice");
  await waitFor("the new primary to wait for both standbys", () => bothStream(next), deadlineMs);
  await waitFor(
    "the old primary to clear synchronized_standby_slots",
    async () => (await standbySlots(cluster, primary)) === "",
    deadlineMs,
  );
  await waitFor(
    "the old primary to synchronize the slot",
    async () => {
      await consume(cluster, next, "sub");
      const [slot] = await slots(cluster, primary);
      return slot?.synced === true || JSON.stringify(slot ?? null);
    },
    deadlineMs,
  );
}

scenario("unread changes and unarchived WAL survive a rolling restart", async (cluster) => {
  const { primary, next } = await roles(cluster);
  const twoPhase = major >= 14 ? ", false, true" : "";
  await ask(cluster, primary, "CREATE TABLE changes (n int)");
  await ask(cluster, primary, `SELECT pg_create_logical_replication_slot('cdc', 'test_decoding'${twoPhase})`);
  await ask(cluster, primary, "SELECT pg_create_physical_replication_slot('backup', true)");
  const away = join(cluster.directory, "away");
  writeFileSync(away, "");
  const due: string[] = [];
  for (const n of [1, 2]) {
    await insert(cluster, primary, n);
    const [row] = await ask(cluster, primary, "SELECT pg_walfile_name(pg_switch_wal()) AS name");
    due.push(join(cluster.directory, row?.name));
  }
  // The old primary has archived this one without noting it, so the new primary's attempt is rejected.
  writeFileSync(due[0] ?? "", "");

  await succeed(cluster, next, "restart", "--rolling", "--candidate", next, "--yes");
  await insert(cluster, next, 3);
  assert.deepEqual(await consume(cluster, next, "cdc"), numbers(1, 3));
  assert(!due.every(existsSync));
  rmSync(away);
  const [own] = await ask(cluster, next, "SELECT pg_walfile_name(pg_switch_wal()) AS name");
  due.push(join(cluster.directory, own?.name));
  await waitFor("the archive to be complete", () => due.every(existsSync), deadlineMs);
  await waitForCopies(cluster, ["backup", "cdc"]);
});

scenario("after a crash, a slot decodes overlapping transactions with their historic catalog rows", async (cluster) => {
  const { primary, next, other } = await roles(cluster);
  const config = serverConfig(cluster, cluster.node(primary));
  await withClient(config, (first) =>
    withClient(config, async (second) => {
      // Moves the restart position to a point at which a transaction is running. Decoding from there needs the snapshot.
      await first.query("BEGIN; INSERT INTO changes VALUES (4)");
      await second.query("CHECKPOINT");
      await second.query("BEGIN; INSERT INTO changes VALUES (5)");
      await first.query("COMMIT");
      assert.deepEqual(await consume(cluster, primary, "cdc"), ["4"]);
      await first.query("CHECKPOINT");
      assert.deepEqual(await consume(cluster, primary, "cdc"), []);
      await second.query("COMMIT");
    }),
  );
  await ask(cluster, primary, "DROP TABLE changes; CREATE TABLE changes (n int); INSERT INTO changes VALUES (6)");
  await ask(cluster, primary, "VACUUM FULL pg_class");
  await ask(cluster, primary, "VACUUM pg_attribute");
  await waitForCopies(cluster, ["backup", "cdc"]);
  for (const name of [next, other]) await waitUntilTrue(cluster, name, "6 IN (TABLE changes)");

  await crashWhenReplicated(cluster, primary);
  const { name } = await cluster.waitForPrimary([next, other]);
  await insert(cluster, name, 7);
  assert.deepEqual(await consume(cluster, name, "cdc"), numbers(5, 7));
});

scenario("a consumer receives a commit only after a standby has it", async (cluster) => {
  const { primary, next, other } = await roles(cluster);
  const args = ["-d", cluster.nodeConnectionString(primary), "-S", "cdc", "--start", "--no-loop", "-f", "-"];
  const receivers = await Promise.all(
    [next, other].map((name) => ask(cluster, name, "SELECT pid FROM pg_stat_wal_receiver")),
  );
  const signalReceivers = (signal: string) => receivers.flat().map(({ pid }) => process.kill(pid, signal));
  const consumer = spawn(join(cluster.bindir, "pg_recvlogical"), args);
  let output = "";
  consumer.stdout.on("data", (data) => {
    output += data;
  });
  try {
    await insert(cluster, primary, 8);
    await waitFor("the first row", () => output.includes("]:8"), deadlineMs);
    signalReceivers("SIGSTOP");
    await insert(cluster, primary, 9);
    await waitUntilTrue(
      cluster,
      primary,
      "('walsender', 'Extension') IN (SELECT backend_type, wait_event FROM pg_stat_activity)",
    );
    assert.doesNotMatch(output, /]:9/);
    signalReceivers("SIGCONT");
    await waitFor("the second row", () => output.includes("]:9"), deadlineMs);
  } finally {
    signalReceivers("SIGCONT");
    consumer.kill("SIGKILL");
  }
  await waitUntilTrue(cluster, primary, "('cdc', false) IN (SELECT slot_name, active FROM pg_replication_slots)");
});

scenario("dropping a slot or its database removes the copies and releases the catalog rows", async (cluster) => {
  const { primary } = await roles(cluster);
  await ask(cluster, primary, "CREATE DATABASE app");
  await withClient({ ...serverConfig(cluster, cluster.node(primary)), database: "app" }, (client) =>
    client.query("SELECT pg_create_logical_replication_slot('app', 'test_decoding')"),
  );
  await ask(cluster, primary, "SELECT pg_drop_replication_slot('cdc'), pg_drop_replication_slot('backup')");
  await waitForCopies(cluster, ["app"]);
  await ask(cluster, primary, "DROP DATABASE app");
  for (const name of names(cluster)) {
    await waitUntilTrue(cluster, name, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE catalog_xmin IS NOT NULL)");
  }
});

scenario("F22: a new slot survives an immediate switchover", async (cluster) => {
  const { primary, next } = await roles(cluster);
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('young', 'test_decoding')");
  await insert(cluster, primary, 0);
  await switchOver(cluster, next);
  assert.deepEqual(await consume(cluster, next, "young"), ["0"]);
});

scenario("a former primary refuses the consumers of its copy, but not those of a slot of its own", async (cluster) => {
  const { primary, next } = await roles(cluster);
  const stream = async (slot: string) => {
    const end = (await ask(cluster, primary, "SELECT pg_last_wal_replay_lsn() AS lsn"))[0]?.lsn;
    const args = [
      "-d",
      cluster.nodeConnectionString(primary),
      "-S",
      slot,
      "--start",
      "--no-loop",
      "-f",
      "-",
      "-E",
      end,
    ];
    return promisify(execFile)(join(cluster.bindir, "pg_recvlogical"), args, { timeout: deadlineMs });
  };
  await switchOver(cluster, next);
  await assert.rejects(stream("young"), /standby's copy of a replication slot.*Connect to the current primary/s);
  await assert.rejects(consume(cluster, primary, "young"), { code: "55000", hint: /^Connect to the current primary/ });

  // A standby can create a slot only once the primary has logged its running transactions.
  const snapshots = setInterval(() => ask(cluster, next, "SELECT pg_log_standby_snapshot()").catch(() => []), 200);
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('own', 'test_decoding')").finally(() =>
    clearInterval(snapshots),
  );
  await insert(cluster, next, -1);
  await waitUntilTrue(cluster, primary, "-1 IN (TABLE changes)");
  assert.match((await stream("own")).stdout, /INSERT: n\[integer\]:-1/);
  await consume(cluster, primary, "own");
  await assert.rejects(stream("young"), /standby's copy of a replication slot/);
  await waitUntilTrue(
    cluster,
    primary,
    "NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'own' AND active)",
  );
  await ask(cluster, primary, "SELECT pg_drop_replication_slot('own')");
});

scenario(
  "a native failover slot survives a switchover, and so does a copied slot beside it",
  async (cluster) => {
    await checkFailoverSlot(cluster);
    assert.deepEqual(await consume(cluster, (await roles(cluster)).primary, "young"), numbers(1, 20));
  },
  needsFailoverSlots,
);

scenario(
  "a standby that becomes cascaded drops its synchronized failover slots",
  async (cluster) => {
    const { primary, next, other } = await roles(cluster);
    if ((await slots(cluster, primary)).length === 0) await makeFailoverSlot(cluster, primary);
    await succeed(cluster, primary, "config", "set", `pg_replica.tags=replicatefrom=${next}`, "--node", other, "--yes");
    await waitUntilTrue(cluster, other, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE failover)");
    await waitUntilTrue(cluster, other, "current_setting('sync_replication_slots') = 'off'");
    await succeed(cluster, primary, "config", "unset", "pg_replica.tags", "--node", other, "--yes");
    await waitUntilTrue(cluster, other, "current_setting('sync_replication_slots') = 'on'");
  },
  needsFailoverSlots,
);
