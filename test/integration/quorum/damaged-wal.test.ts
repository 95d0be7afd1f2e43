// The primary's disk damages WAL that its standbys need.
// @postgres installed

import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, expectSameAnswer, expectStreaming, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { nextPrimary } from "../../support/crash.js";
import { type damages, damageWal, fillWalBuffers } from "../../support/damaged-wal.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure } from "../../support/settings.js";

const { scenario } = useCluster({ settings: { "pg_replica.synchronous": "quorum", wal_buffers: "64kB" } });

const deadlineMs = 90_000;

async function run(cluster: DemoCluster, node: string, ...args: string[]): Promise<void> {
  const { code, err } = await pgReplica(cluster, node, ...args);
  assert.equal(code, 0, err);
}

const doctorOf = (cluster: DemoCluster, node: string) => async () => (await pgReplica(cluster, node, "doctor")).out;

/** Commits 100 rows, damages their WAL on the primary, and makes the standbys fetch it again. */
async function damageCommits(cluster: DemoCluster, table: string, kind: keyof typeof damages) {
  const before = await standing(cluster);
  const { primary } = before;
  for (const sql of [`CREATE TABLE ${table} (s text)`, "CHECKPOINT", "SELECT pg_switch_wal()"])
    await ask(cluster, primary, sql);
  await ask(cluster, primary, `INSERT INTO ${table} SELECT 'a row' FROM generate_series(1, 100)`);
  await ask(cluster, primary, fillWalBuffers);
  await expectRows(cluster, table);
  const [wal] = await ask<{ file: string }>(cluster, primary, "SELECT pg_walfile_name(pg_current_wal_lsn()) AS file");
  damageWal(join(cluster.node(primary).pgdata, "pg_wal", wal?.file ?? ""), "a row", kind);
  await ask(cluster, primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
  return { before, standbys: names(cluster).filter((name) => name !== primary) as [string, string] };
}

async function expectRows(cluster: DemoCluster, table: string): Promise<void> {
  assert.deepEqual(await expectSameAnswer(cluster, `SELECT count(*)::int FROM ${table}`), [{ count: 100 }]);
}

async function expectRecovered(cluster: DemoCluster, table: string): Promise<void> {
  await cluster.waitForHealthy(deadlineMs);
  await expectStreaming(cluster);
  await expectRows(cluster, table);
}

scenario("a primary whose WAL is damaged is replaced, and no commit is lost", async (cluster) => {
  await waitForQuorumSet(cluster, 1, 2);
  const log = await watchLog(cluster, (await standing(cluster)).primary);
  const { before, standbys } = await damageCommits(cluster, "zeroed", "zeros from a page boundary");
  await nextPrimary(cluster, before, standbys);
  await waitForText(log, /gives up its lease: its WAL after \S+ is damaged/);
  await expectRecovered(cluster, "zeroed");
});

scenario("so is the next primary, but not while failover is paused", async (cluster) => {
  await waitForQuorumSet(cluster, 1, 2);
  await run(cluster, (await standing(cluster)).primary, "pause", "--yes");
  const { before, standbys } = await damageCommits(cluster, "flipped", "a flipped bit");
  await waitForText(doctorOf(cluster, before.primary), /its WAL after \S+ is damaged, and cannot be sent to/);
  assert.deepEqual(await standing(cluster, [before.primary]), before);
  await run(cluster, before.primary, "resume", "--yes");
  await nextPrimary(cluster, before, standbys);
  await expectRecovered(cluster, "flipped");
});

scenario("in asynchronous mode the primary stays, and the standbys keep their data until a reinit", async (cluster) => {
  await configure(cluster, names(cluster), { "pg_replica.synchronous": "async" });
  const { before, standbys } = await damageCommits(cluster, "kept", "zeros from the middle of a page");
  const doctor = doctorOf(cluster, before.primary);
  await waitForText(doctor, /its WAL after \S+ is damaged, and cannot be sent to/);
  for (const name of standbys) {
    const advice = new RegExp(`keeps its data[^]*pg_replica reinit ${name}`);
    await waitFor(
      `${name} to keep its data`,
      async () => advice.test(await doctorOf(cluster, name)()),
      deadlineMs,
      1000,
    );
  }
  await ask(cluster, before.primary, "CREATE TABLE later ()");
  for (const name of standbys) await run(cluster, before.primary, "reinit", name, "--yes");
  await expectRecovered(cluster, "kept");
  await expectSameAnswer(cluster, "TABLE later");
  assert.deepEqual(await standing(cluster), before);
  const history = await ask<{ description: string }>(cluster, before.primary, "SELECT * FROM pg_replica.history()");
  assert.ok(history.some(({ description }) => /damaged WAL after .* archived copy/.test(description)));
});
