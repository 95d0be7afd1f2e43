// Writes come back although a node's checkpoint or replay does not advance. A stopped process stands for a disk that crawls.

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standbysBehind, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const deadlineMs = 60_000;
const { scenario, underLoad } = useCluster();

async function configure(cluster: DemoCluster, setting: string): Promise<void> {
  const ran = await pgReplica(cluster, "a", "config", "set", setting, "--yes");
  assert.equal(ran.code, 0, ran.err);
}

/** @returns a function that lets the process continue, if it still exists */
async function freeze(cluster: DemoCluster, node: string, type: string): Promise<() => void> {
  const [row] = await ask<{ pid: number }>(
    cluster,
    node,
    `SELECT pid FROM pg_stat_activity WHERE backend_type = '${type}'`,
  );
  assert(row !== undefined, `${node} has no ${type}`);
  process.kill(row.pid, "SIGSTOP");
  return () => {
    try {
      process.kill(row.pid, "SIGCONT");
    } catch (error) {
      assert.equal((error as NodeJS.ErrnoException).code, "ESRCH");
    }
  };
}

async function roles(cluster: DemoCluster) {
  const before = await standing(cluster);
  const [first = "", second = ""] = names(cluster).filter((name) => name !== before.primary);
  return { before, primary: before.primary, first, second };
}

const value = async (cluster: DemoCluster, node: string, expression: string) =>
  (await ask<{ value: string }>(cluster, node, `SELECT (${expression})::text AS value`))[0]?.value;

/** The standby `lagging` has received a table that `other` lacks, and replays nothing. The primary's host is then lost. */
async function loseHostBesideLaggingStandby(
  cluster: DemoCluster,
  table: string,
  onLoss = async (_successor: string) => {},
): Promise<void> {
  const { before, primary, first: lagging, second: other } = await roles(cluster);
  await waitFor("the standbys to catch up", async () => (await standbysBehind(cluster)) || true, deadlineMs);
  const resumeReplay = await freeze(cluster, lagging, "startup");
  const sender = `SELECT pid FROM pg_stat_replication WHERE pid = (SELECT active_pid FROM pg_replication_slots
    WHERE slot_name LIKE 'pg_replica_${(await cluster.node(other).view()).self.id}\\_%')`;
  process.kill(Number(await value(cluster, primary, sender)), "SIGSTOP");
  try {
    await ask(cluster, primary, `CREATE TABLE ${table} AS SELECT generate_series(1, 1000)`);
    const end = await value(cluster, primary, "pg_current_wal_flush_lsn()");
    const hasAll = (node: string) => value(cluster, node, `pg_last_wal_receive_lsn() >= '${end}'`);
    await waitFor(`${lagging} to receive the table`, async () => (await hasAll(lagging)) === "true", deadlineMs);
    assert.equal(await hasAll(other), "false");
    await cluster.node(primary).killHost();

    await onLoss(other);
    const after = await standing(cluster, [lagging, other]);
    expectOnePromotion(before, after);
    assert.equal(after.primary, other);
    await ask(cluster, other, `INSERT INTO ${table} VALUES (0)`);
    assert.equal(await value(cluster, other, `SELECT count(*) FROM ${table}`), "1001");
  } finally {
    resumeReplay();
    cluster.node(primary).startHost();
  }
}

underLoad("failover replaces a primary whose checkpoint hangs, and loses no commit", async (cluster, load) => {
  // The last commits are then acknowledged before they are in the WAL files.
  await configure(cluster, "synchronous_commit=off");
  const { before, primary, second: candidate } = await roles(cluster);
  const resume = await freeze(cluster, primary, "checkpointer");
  const ran = await pgReplica(cluster, candidate, "failover", "--candidate", candidate, "--yes").finally(resume);
  assert.equal(ran.code, 0, ran.err);
  assert.match(ran.out, new RegExp(`without a clean shutdown.*\n${candidate} is the primary$`, "s"));
  await load.waitForNewPrimary(before);
  await cluster.waitForHealthy(deadlineMs);
  await configure(cluster, "synchronous_commit=on");
  await settle(load, "none");
});

underLoad("failover takes the place of a switchover to another node that is stuck", async (cluster, load) => {
  const { before, primary, first, second: candidate } = await roles(cluster);
  const resume = await freeze(cluster, primary, "checkpointer");
  try {
    await ask(cluster, first, `SELECT pg_replica.switchover('${first}')`);
    const refused = await pgReplica(cluster, candidate, "switchover", "--candidate", candidate, "--yes");
    assert.match(refused.err, /a switchover is already in progress.*"pg_replica failover"/s);
    const ran = await pgReplica(cluster, candidate, "failover", "--candidate", candidate, "--yes");
    assert.equal(ran.code, 0, ran.err);
  } finally {
    resume();
  }
  assert.equal((await standing(cluster)).primary, candidate);
  await load.waitForNewPrimary(before);
  await settle(load, "none");
});

scenario("a standby takes over with the WAL that another has received, but does not replay", async (cluster) => {
  await configure(cluster, "pg_replica.synchronous=async");
  await loseHostBesideLaggingStandby(cluster, "in_async_mode");
});

scenario("in quorum mode, it commits alone only after the operator has chosen that", async (cluster) => {
  await configure(cluster, "pg_replica.synchronous=quorum");
  await waitForQuorumSet(cluster, 1, 2);
  await loseHostBesideLaggingStandby(cluster, "in_quorum_mode", async (successor) => {
    const findAdvice = async () => {
      const { waitingFor, self } = await cluster.node(successor).view();
      assert(!self.writable);
      return /still being replayed .* single copy .* run "pg_replica (.*)"/.exec(waitingFor ?? "");
    };
    const [, advice = ""] = await waitFor("the advice", findAdvice, deadlineMs);
    const ran = await pgReplica(cluster, successor, ...advice.split(" "), "--yes");
    assert.equal(ran.code, 0, ran.err);
  });
  await waitForQuorumSet(cluster, 1, 2);
  assert.equal((await pgReplica(cluster, "a", "config", "unset", "quorum.strict", "--yes")).code, 0);
});

scenario(
  "failover prints the command that accepts a loss if a commit may be on the lost nodes only",
  async (cluster) => {
    const { primary, first: down, second: candidate } = await roles(cluster);
    // This server can neither stop receiving nor tell where its WAL ends, but its agent votes.
    const resume = await freeze(cluster, down, "walreceiver");
    try {
      await cluster.node(primary).killHost();
      const ran = await pgReplica(cluster, candidate, "failover", "--candidate", candidate, "--yes", "--timeout", "15");
      assert.equal(ran.code, 1, ran.out);
      assert.match(ran.err, /The change of primary goes on/);
      const [, advice = ""] =
        /at the risk of losing commits, run "pg_replica (.*?)"/.exec(ran.err) ?? assert.fail(ran.err);
      const forced = await pgReplica(cluster, candidate, ...advice.split(" "), "--yes");
      assert.equal(forced.code, 0, forced.err);
      await ask(cluster, candidate, "CREATE TABLE after_accepted_loss ()");
    } finally {
      resume();
      cluster.node(primary).startHost();
    }
    await cluster.waitForHealthy(deadlineMs);
  },
);
