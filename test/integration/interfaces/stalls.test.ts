// Receiving, replay and archiving that do not advance. The faults run at the same time, because each takes 40 s to count.
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { open } from "node:fs/promises";
import { join } from "node:path";
import pg from "pg";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { diagnose } from "../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../src/control/diagnosis/outlook.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { fillSegment } from "../../support/archives.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { backendPid, freeze } from "../../support/freeze.js";
import { configure } from "../../support/settings.js";
import { deadlineMs, roles, waitForCopies, waitUntilTrue } from "../../support/slots.js";

const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  // In quorum mode, no failover is ready while a standby that cannot be promoted may have the newest commits.
  settings: { ...asynchronous, archive_mode: "on", archive_command: "true", max_standby_streaming_delay: "-1" },
});

/** Waits until the stalls that `node` knows of are exactly these, each as "node check". */
async function waitForStalls(cluster: DemoCluster, node: string, expected: readonly string[]): Promise<void> {
  const areReported = async () => {
    const found = diagnose(await cluster.node(node).view())
      .filter(({ check }) => ["streaming", "replay", "archiver", "slotsync"].includes(check))
      .map((finding) => `${finding.node} ${finding.check}`);
    return String(found.sort()) === String(expected.toSorted()) || `they are [${found}]`;
  };
  await waitFor(`the stalls [${expected}]`, areReported, deadlineMs);
}

scenario("blocked replay and a failing archive are reported, and a stuck receiver is reconnected", async (cluster) => {
  const { primary, next: blocked, other: stuck } = await roles(cluster);
  await ask(cluster, primary, "CREATE TABLE t (i int)");
  await ask(cluster, primary, "SELECT pg_create_physical_replication_slot('idle', true)");
  await waitForCopies(cluster, ["idle"]);
  await waitUntilTrue(cluster, blocked, "to_regclass('t') IS NOT NULL");
  await configure(cluster, [primary], { archive_command: "false hunter2" });
  const log = await watchLog(cluster, stuck);
  const reader = new pg.Client(serverConfig(cluster, cluster.node(blocked)));
  reader.on("error", () => {});
  await reader.connect();
  const thaw = freeze(await backendPid(cluster, stuck, "walreceiver"));
  try {
    const { rows } = await reader.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
    await reader.query("BEGIN; TABLE t");
    await ask(cluster, primary, "ALTER TABLE t ADD j int");
    await waitUntilTrue(cluster, primary, "current_setting('archive_command') <> 'true'");
    await fillSegment(cluster, primary);

    await waitUntilTrue(
      cluster,
      stuck,
      "EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('t') AND attname = 'j')",
    );
    await waitForText(log, /terminating the stalled WAL receiver/);
    await waitForStalls(cluster, stuck, [`${blocked} replay`, `${primary} archiver`]);
    const doctor = await pgReplica(cluster, stuck, "doctor");
    assert.match(doctor.out, new RegExp(`Failover would work now: .*\\b${blocked}\\b.* can take over`));
    for (const { out } of [doctor, await pgReplica(cluster, stuck, "list")]) {
      assert.match(out, new RegExp(`replay has not advanced .* PID ${rows[0]?.pid}\\b`));
      assert.match(out, /archived no WAL .* archive_command fails/);
      assert.doesNotMatch(out, /hunter2/);
    }
    const metrics = await (await fetch(`http://127.0.0.1:${cluster.node(stuck).httpPort}/metrics`)).text();
    assert.match(
      metrics,
      new RegExp(`^pg_replica_findings.*member="${blocked}",check="replay",level="warning"} 1$`, "m"),
    );
    assert.equal((await reader.query("COMMIT")).command, "COMMIT", "the conflicting transaction was left alone");
  } finally {
    thaw();
    await reader.end();
  }
  await configure(cluster, [primary], { archive_command: "true" });
  await waitForStalls(cluster, stuck, []);
});

scenario(
  "a standby fetches damaged WAL again, and is re-cloned if the primary's copy is damaged too",
  async (cluster) => {
    const { primary, next: sound, other: damaged } = await roles(cluster);
    const startTime = () => ask(cluster, damaged, "SELECT pg_postmaster_start_time()");
    const replicaStatus = async () =>
      (await fetch(`http://127.0.0.1:${cluster.node(damaged).httpPort}/replica`)).status;
    const has = (node: string, text: string) =>
      waitUntilTrue(cluster, node, `EXISTS (SELECT FROM d WHERE s = '${text}')`);
    /** Inserts `text`, and overwrites it in the WAL of `nodes` before the standby replays it. */
    const insertDamaged = async (text: string, nodes: readonly string[]) => {
      await ask(cluster, damaged, "SELECT pg_wal_replay_pause()");
      await ask(cluster, primary, "INSERT INTO d VALUES ('first'); SELECT pg_switch_wal()");
      await ask(cluster, primary, `INSERT INTO d VALUES ('${text}')`);
      const sql = "SELECT pg_walfile_name(lsn) AS file, lsn FROM pg_switch_wal() lsn";
      const [end] = await ask<{ file: string; lsn: string }>(cluster, primary, sql);
      assert.ok(end);
      await waitUntilTrue(cluster, damaged, `pg_last_wal_receive_lsn() >= '${end.lsn}'`);
      await has(sound, text);
      for (const node of nodes) {
        const file = await open(join(cluster.node(node).pgdata, "pg_wal", end.file), "r+");
        const offset = (await file.readFile()).indexOf(text);
        assert.ok(offset >= 0, `${end.file} of ${node} has the row`);
        await file.write("XXXX", offset).finally(() => file.close());
      }
      await ask(cluster, damaged, "SELECT pg_wal_replay_resume()");
    };
    await ask(cluster, primary, "CREATE TABLE d (s text)");
    await waitUntilTrue(cluster, damaged, "to_regclass('d') IS NOT NULL");
    const started = await startTime();
    await insertDamaged("on one disk", [damaged]);
    await has(damaged, "on one disk");
    assert.deepEqual(await startTime(), started, "the server was not restarted");
    await waitForStalls(cluster, damaged, []);

    const log = await watchLog(cluster, damaged);
    await insertDamaged("on both disks", [damaged, primary]);
    await waitForStalls(cluster, damaged, [`${damaged} replay`]);
    assert.equal(await replicaStatus(), 503);
    const outlook = failoverOutlook(await cluster.node(damaged).view());
    assert.deepEqual(outlook.ready && outlook.candidates, [sound]);
    await waitFor("the re-clone", async () => /is still damaged .* re-cloning from/.test(await log()), deadlineMs);
    await has(damaged, "on both disks");
    await waitFor("/replica to answer 200", async () => (await replicaStatus()) === 200, deadlineMs);
    // The re-clone took a base backup, which must not count as the new backup that ends the warning.
    const doctor = async () => (await pgReplica(cluster, primary, "doctor")).out;
    await waitForText(doctor, /the archive may have a gap: .* damaged WAL/);
  },
);
