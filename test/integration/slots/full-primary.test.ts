// An idle slot fills three WAL volumes of equal size.
// @long

import assert from "node:assert/strict";
import { join } from "node:path";
import { after } from "node:test";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { consume, deadlineMs, insert, switchOver, waitForCopies } from "../../support/slots.js";
import { mountOver, type SmallDisk } from "../prepare/small-disk.js";

const disks = new Map<string, SmallDisk>();
// Registered first, because the cluster's directory cannot be deleted while a volume is mounted in it.
after(async () => {
  await running().stop();
  for (const disk of disks.values()) disk.remove();
});
const { scenario, cluster: running } = useCluster({
  failoverTimeoutMs: 5000,
  settings: { wal_level: "logical", wal_keep_size: "0", min_wal_size: "32MB", max_wal_size: "48MB" },
});
const roomyMegabytes = 100_000;

scenario("a full WAL volume costs no slot, and its primary resumes when there is room", async (cluster) => {
  for (const name of ["b", "c", "a"]) {
    if (name === "a") await switchOver(cluster, "b");
    await cluster.node(name).stopHost();
    disks.set(name, mountOver(join(cluster.node(name).pgdata, "pg_wal"), roomyMegabytes));
    cluster.node(name).startHost();
    await cluster.waitForHealthy(deadlineMs);
  }
  await ask(cluster, "b", "CREATE TABLE changes (n int)");
  await ask(cluster, "b", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')");
  await waitForCopies(cluster, ["cdc"]);
  await insert(cluster, "b", 1);
  const writeSegment = () => ask(cluster, "b", "SELECT pg_logical_emit_message(true, '', ''), pg_switch_wal()");
  for (let count = 0; count < 14; count++) await writeSegment();
  for (const name of ["b", "b", "a", "c"]) await ask(cluster, name, "CHECKPOINT");

  const log = await watchLog(cluster, "b");
  for (const name of ["a", "c"]) disks.get(name)?.resize(320);
  const haveMadeRoom = async () => (await succeed(cluster, "b", "history")).match(/gave up its copy/g)?.length === 2;
  await waitFor("both standbys to give up the slot", haveMadeRoom, deadlineMs);
  disks.get("b")?.resize(280);
  const advice = /free space, or accept that loss with "pg_replica failover --candidate [ac]"/;
  const waitForAdvice = (read: () => Promise<string>) =>
    waitFor("the advice", () => read().then((text) => advice.test(text) || text.slice(-2000)), deadlineMs);
  await waitForAdvice(log);
  disks.get("b")?.shrinkToContent();
  const hasCrashed = async () => {
    await writeSegment().catch(() => undefined);
    return /PANIC/.test(await log());
  };
  await waitFor("the primary to crash", hasCrashed, deadlineMs);
  await waitForAdvice(async () => (await pgReplica(cluster, "a", "list")).out);

  for (const disk of disks.values()) disk.resize(roomyMegabytes);
  await cluster.waitForHealthy(deadlineMs);
  assert.equal((await standing(cluster)).primary, "b", await succeed(cluster, "a", "history"));
  assert.deepEqual(await consume(cluster, "b", "cdc"), ["1"]);
});
