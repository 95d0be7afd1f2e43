// A standby whose WAL volume is full of what it retains for the primary's slots, and a user's slot under a carried name.
// @postgres 18

import assert from "node:assert/strict";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { consume, deadlineMs, insert, roles, waitUntilTrue } from "../../support/slots.js";
import { mountOver, type SmallDisk } from "../prepare/small-disk.js";

let disk: SmallDisk | undefined;
// Registered first, because the cluster's directory cannot be deleted while a volume is mounted in it.
after(async () => {
  await running().stop();
  disk?.remove();
});
const { scenario, cluster: running } = useCluster({
  failoverTimeoutMs: 5000,
  settings: { wal_level: "logical", wal_keep_size: "0", wal_retrieve_retry_interval: "200ms" },
});

const hasSlot = (name: string) => `EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '${name}')`;
/** On a small volume, the rate at which these tests switch segments would make the standby give up WAL before it is full. */
const roomyMegabytes = 100_000;

async function waitForDoctor(cluster: DemoCluster, node: string, pattern: RegExp): Promise<void> {
  const reports = async () => {
    const { out } = await pgReplica(cluster, node, "doctor");
    return pattern.test(out) || out;
  };
  await waitFor(`doctor's report of ${pattern}`, reports, deadlineMs);
}

/** Writes a row in a new segment, and waits until the standby has it. */
async function replicate(cluster: DemoCluster, primary: string, standby: string, n: number): Promise<void> {
  await ask(cluster, primary, "SELECT pg_switch_wal()");
  await insert(cluster, primary, n);
  await waitUntilTrue(cluster, standby, `${n} IN (TABLE changes)`);
}

/** Leaves the slots some segments behind the standby's last possible restartpoint, so that PostgreSQL cannot remove them. */
async function leaveSlotsBehind(cluster: DemoCluster, primary: string, standby: string, n: number): Promise<void> {
  for (const offset of [0, 1, 2]) await replicate(cluster, primary, standby, n + offset);
  await ask(cluster, primary, "CHECKPOINT");
  await replicate(cluster, primary, standby, n + 3);
  await ask(cluster, standby, "CHECKPOINT");
}

scenario(
  "a full standby gives up its copies and receives WAL again, and the primary keeps its slots",
  async (cluster) => {
    const { primary, next } = await roles(cluster);
    await cluster.node(next).stopHost();
    disk = mountOver(join(cluster.node(next).pgdata, "pg_wal"), roomyMegabytes);
    cluster.node(next).startHost();
    await ask(cluster, primary, "CREATE TABLE changes (n int)");
    await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')");
    await ask(
      cluster,
      primary,
      "SELECT pg_create_logical_replication_slot('native', 'test_decoding', failover => true)",
    );
    await cluster.waitForHealthy(deadlineMs);
    await waitUntilTrue(cluster, next, `${hasSlot("cdc")} AND ${hasSlot("native")}`);
    await leaveSlotsBehind(cluster, primary, next, 1);

    disk.shrinkToContent();
    await replicate(cluster, primary, next, 5);
    await waitForDoctor(cluster, next, /has less free space than pg_replica.wal_space_reserve/);
    await waitForDoctor(cluster, next, /"cdc": this node has given up the slot's WAL/);
    assert.deepEqual(await ask(cluster, next, `SELECT WHERE ${hasSlot("cdc")}`), []);
    await waitForText(() => succeed(cluster, primary, "history"), /gave up its copy of replication slot "cdc"/);

    disk.resize(roomyMegabytes);
    await ask(cluster, primary, "SELECT pg_drop_replication_slot('native')");
    assert.deepEqual(await consume(cluster, primary, "cdc"), ["1", "2", "3", "4", "5"]);
    const isCopiedAgain = async () => {
      await ask(cluster, primary, "SELECT pg_log_standby_snapshot()");
      await consume(cluster, primary, "cdc");
      return (await ask(cluster, next, `SELECT WHERE ${hasSlot("cdc")}`)).length > 0;
    };
    await waitFor("the copy to come back", isCopiedAgain, deadlineMs);
  },
);

scenario("a standby that is started on a full volume gives up its copy first", async (cluster) => {
  const { primary, next } = await roles(cluster);
  await leaveSlotsBehind(cluster, primary, next, 11);
  await cluster.node(next).stopHost();
  disk?.shrinkToContent();
  const log = await watchLog(cluster, next);
  cluster.node(next).startHost();
  await cluster.waitForHealthy(deadlineMs);
  await replicate(cluster, primary, next, 15);
  await waitForText(log, /gave up the copy of replication slot "cdc", because the WAL volume is full/);
  disk?.resize(roomyMegabytes);
});

scenario(
  "a promotion renames a user's slot that has the name of a carried one, and keeps its changes",
  async (cluster) => {
    const { primary, other } = await roles(cluster);
    const created = ask(cluster, other, "SELECT pg_create_logical_replication_slot('twin', 'test_decoding')");
    const isCreated = async () => {
      await ask(cluster, primary, "SELECT pg_log_standby_snapshot()");
      const sql = "SELECT FROM pg_replication_slots WHERE slot_name = 'twin' AND confirmed_flush_lsn IS NOT NULL";
      return (await ask(cluster, other, sql)).length > 0;
    };
    await Promise.all([created, waitFor("the standby's own slot", isCreated, deadlineMs)]);
    await replicate(cluster, primary, other, 21);
    await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('twin', 'test_decoding')");
    await waitForDoctor(cluster, other, /"twin": this node has its own slot of that name/);
    await succeed(cluster, other, "failover", "--candidate", other, "--yes");
    await cluster.waitForPrimary([other]);
    await assert.rejects(consume(cluster, other, "twin"), /does not exist/);
    const [renamed] = await ask(
      cluster,
      other,
      "SELECT slot_name FROM pg_replication_slots WHERE slot_name ~ '^twin_'",
    );
    assert.deepEqual(await consume(cluster, other, renamed?.slot_name), ["21"]);
  },
);
