// Quorum mode lacks a node that it needs. The cluster names that node and waits, and only an operator can accept a loss.

import assert from "node:assert/strict";
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { failoverTimeoutMs, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { followAdvice } from "../../support/advice.js";
import { knowsOf, writtenBy } from "../../support/behind.js";
import { ask, expectSameAnswer, expectStreaming, names, settle, standing } from "../../support/checks.js";
import { pgReplica, psql } from "../../support/commands.js";
import { nextPrimary, preventStart } from "../../support/crash.js";
import { backendPid, freeze, freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { waitUntilTrue } from "../../support/slots.js";

const { scenario, underLoad } = useCluster({ settings: { "pg_replica.synchronous": "quorum" } });

const deadlineMs = 60_000;

/** Returns once the request has been committed and applied. */
async function expectRedirected(cluster: DemoCluster, target: string): Promise<void> {
  assert.deepEqual(await ask(cluster, target, `SELECT pg_replica.failover('${target}')`), [
    { failover: `the failover in progress was redirected to ${target}` },
  ]);
}

underLoad(
  "F29: failover needs allow_data_loss if the primary and the only up-to-date standby are lost",
  async (cluster, load) => {
    const before = await standing(cluster);
    const [left, other] = names(cluster).filter((name) => name !== before.primary) as [string, string];
    await waitForQuorumSet(cluster, 1, 2);
    await waitUntilTrue(cluster, left, `to_regclass('${load.table}') IS NOT NULL`);
    const receivers = await freezeReceivers(cluster, [left]);
    // Without replay, this node reports no position. Its receiver still acknowledges commits.
    const thaws = [freeze(await backendPid(cluster, other, "startup"))];
    try {
      try {
        await load.waitForClient(performance.now(), undefined, 50);
        // While it has a receiver, it also reports no bound and offers no WAL to the other standby.
        thaws.push(freeze(await backendPid(cluster, other, "walreceiver")));
        await cluster.node(before.primary).killHost();
      } finally {
        receivers.end();
      }
      const why = new RegExp(
        `no new primary yet: .* need 1 more of ${[before.primary, `${other} \\(.*pledge.*\\)`].sort().join(", ")}, or ${before.primary} alone`,
      );
      await waitFor(
        `${left} to say whom it needs`,
        async () => {
          const [row] = await ask<{ waiting_for: string | null }>(
            cluster,
            left,
            "SELECT waiting_for FROM pg_replica.status()",
          );
          return why.test(row?.waiting_for ?? "") || (row?.waiting_for ?? "it waits for nothing");
        },
        60_000,
      );
      await waitForText(async () => (await pgReplica(cluster, left, "list")).out, why);
      const { out } = await pgReplica(cluster, left, "doctor");
      assert.match(out, new RegExp(`bring back ${before.primary}\\b.*"pg_replica failover --allow-data-loss"`));
      // A target alone is not the operator's acceptance of a loss.
      await expectRedirected(cluster, left);
      // The leader holds the election as soon as it applies a request, so a promotion would precede the next request in the
      // Raft log. That request would then be refused, because only an undecided election can be redirected.
      await expectRedirected(cluster, left);
      assert.equal((await cluster.node(left).view()).phase, "recruit");
      assert.deepEqual(await ask(cluster, left, "SELECT pg_is_in_recovery() AS standby"), [{ standby: true }]);
      await followAdvice(cluster, left, "failover");
      await load.waitForNewPrimary(before);
      assert.equal((await standing(cluster, [left])).primary, left);
    } finally {
      for (const thaw of thaws) thaw();
    }
    const rows = await ask<{ description: string }>(cluster, left, "SELECT description FROM pg_replica.history()");
    const told = (text: RegExp) =>
      assert(
        rows.some(({ description }) => text.test(description)),
        `history: ${text}`,
      );
    told(/An operator asked for .*accepting the loss of data/);
    told(new RegExp(`An operator accepted the loss of acknowledged commits that only .*${before.primary}.* may have`));
    cluster.node(before.primary).startHost();
    await settle(load, "unreplicated");
  },
);

underLoad(
  "libpq and node-postgres move to the new primary without loss when the old one's agent is frozen",
  async (cluster, load) => {
    const before = await standing(cluster);
    const others = names(cluster).filter((name) => name !== before.primary);
    await waitForQuorumSet(cluster, 1, 2);
    cluster.node(before.primary).pauseAgent();
    const pausedMs = performance.now();
    try {
      await load.waitForNewPrimary(before);
      const { primary } = await standing(cluster, others);
      // Without its agent, the old server reports that it is writable until pg_replica.lease_wait is over.
      await load.waitForRefusal(before.primary, pausedMs);
      // The old server is still up, first in the list or not, and takes connections.
      const asked = await psql(cluster, cluster.connectionString(), "SELECT current_setting('port')");
      assert.equal(asked.out, String(cluster.node(primary).port), asked.err);
      const old = await psql(cluster, cluster.nodeConnectionString(before.primary), "SHOW transaction_read_only");
      assert.equal(old.out, "on", old.err);
    } finally {
      cluster.node(before.primary).resumeAgent();
    }
    await settle(load, "none");
  },
);

scenario("F29: with two of three hosts down, failover() names the nodes that must return", async (cluster) => {
  const { primary } = await standing(cluster);
  const [left, gone] = names(cluster).filter((name) => name !== primary) as [string, string];
  await Promise.all([primary, gone].map((name) => cluster.node(name).killHost()));
  await waitFor(
    `${left} to notice that it is alone`,
    async () => !(await cluster.node(left).view()).quorum || "it still counts on a majority",
    30_000,
  );
  const needed = [primary, gone].sort().join(", ");
  await assert.rejects(
    ask(cluster, left, `SELECT pg_replica.failover('${left}', allow_data_loss => true)`),
    (error: { message: string; hint?: string }) => {
      assert.match(
        error.message,
        new RegExp(`only ${left} can be reached, and at least 1 of ${needed} must come back`),
      );
      assert.match(error.hint ?? "", /Start the missing nodes/);
      return true;
    },
  );
  await followAdvice(cluster, left, `start ${[primary, gone].sort().join(" ")}`);
  await cluster.waitForHealthy();
});

async function switchOver(cluster: DemoCluster, target: string): Promise<void> {
  const { code, err } = await pgReplica(cluster, target, "switchover", "--candidate", target, "--yes");
  assert.equal(code, 0, err);
  assert.equal((await cluster.waitForPrimary([target])).name, target);
}

/** Returns the repair. */
async function refuseNewStreams(cluster: DemoCluster, name: string): Promise<() => Promise<void>> {
  const path = join(cluster.node(name).pgdata, "pg_hba.conf");
  const rules = await readFile(path, "utf8");
  const load = async (text: string) => {
    await writeFile(path, text);
    await ask(cluster, name, "SELECT pg_reload_conf()");
  };
  await load(`host replication all all reject\n${rules}`);
  return () => load(rules);
}

/**
 * The primary loses the segment with its last commits, and crashes. Only one standby has those commits. It has not replayed
 * them, and its agent is silent until the election has had time to choose without it.
 */
async function loseNewestWal(cluster: DemoCluster, table: string, staysDown: boolean): Promise<void> {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const old = cluster.node(before.primary);
  const standbys = names(cluster).filter((name) => name !== old.name);
  const [late, lagging] = standbys as [string, string];
  // The checkpoint stays in an older segment, because a server cannot start without it.
  for (const sql of [`CREATE TABLE ${table} (id int)`, "CHECKPOINT", "SELECT pg_switch_wal()"])
    await ask(cluster, old.name, sql);
  await expectSameAnswer(cluster, `TABLE ${table}`);
  const log = await watchLog(cluster, old.name);
  const thawReplay = freeze(await backendPid(cluster, late, "startup"));
  const receivers = await freezeReceivers(cluster, [lagging]);
  const repair = staysDown ? await preventStart(old) : null;
  try {
    await ask(cluster, old.name, `INSERT INTO ${table} SELECT generate_series(1, 100)`);
    const lsn = await writtenBy(cluster, old.name);
    await waitFor(`${lagging} to hear of the commit`, () => knowsOf(lsn, old.name, cluster.node(lagging)), deadlineMs);
    const [newest] = await ask<{ name: string }>(cluster, old.name, `SELECT pg_walfile_name('${lsn}') AS name`);
    cluster.node(late).pauseAgent();
    await rm(join(old.pgdata, "pg_wal", newest?.name ?? assert.fail("no segment")));
    old.killPostmaster();
    receivers.end();
    const why = new RegExp(`need \\d more of .*${old.name}${staysDown ? "" : " \\(its disk has lost WAL"}`);
    let waitsSinceMs = Number.POSITIVE_INFINITY;
    const hasWaited = async () => {
      const { waitingFor, phase } = await cluster.node(lagging).view();
      if (why.test(waitingFor ?? "")) waitsSinceMs = Math.min(waitsSinceMs, performance.now());
      return (phase === "recruit" && performance.now() - waitsSinceMs > failoverTimeoutMs) || `${phase}: ${waitingFor}`;
    };
    await waitFor(`the election to wait for ${late}, for a lease time`, hasWaited, deadlineMs);
  } finally {
    receivers.thaw();
    cluster.node(late).resumeAgent();
    thawReplay();
  }
  try {
    const { primary } = await nextPrimary(cluster, before, standbys);
    assert.deepEqual(await ask(cluster, primary, `SELECT count(*)::int FROM ${table}`), [{ count: 100 }]);
  } finally {
    await repair?.();
  }
  await cluster.waitForHealthy(deadlineMs);
  await expectStreaming(cluster);
  assert.deepEqual(await expectSameAnswer(cluster, `SELECT count(*)::int FROM ${table}`), [{ count: 100 }]);
  assert.match(await log(), /disk has lost the WAL after \S+ that it wrote as the primary; re-cloning/);
}

scenario(
  "no commit is lost with the primary's newest WAL, whether its server stays down or recovers",
  async (cluster) => {
    const { primary } = await standing(cluster);
    await loseNewestWal(cluster, "stays_down", true);
    await waitForQuorumSet(cluster, 1, 2);
    await switchOver(cluster, primary);
    await loseNewestWal(cluster, "recovers", false);
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT count(*)::int FROM stays_down"), [{ count: 100 }]);
  },
);

scenario(
  "with a standby down, failover refuses and switchover works, and its backlog then blocks no failover",
  async (cluster) => {
    await waitForQuorumSet(cluster, 1, 2);
    const before = await standing(cluster);
    const first = before.primary;
    const [second, absent] = names(cluster).filter((name) => name !== first) as [string, string];
    await ask(cluster, first, "CREATE TABLE backlog (id int)");
    await expectSameAnswer(cluster, "TABLE backlog");
    await cluster.node(absent).stopHost();
    for (const name of [first, second]) {
      const isMissed = async () =>
        (await cluster.node(name).view()).members.some((one) => one.name === absent && one.state === "unreachable");
      await waitFor(`${name} to miss ${absent}`, isMissed, deadlineMs);
    }

    const refused = await pgReplica(cluster, second, "failover", "--candidate", second, "--yes");
    assert.notEqual(refused.code, 0, refused.out);
    assert.match(refused.err, new RegExp(`the primary was not stopped, because ${second} could not accept writes`));
    await ask(cluster, first, "TRUNCATE backlog; INSERT INTO backlog VALUES (1)");
    assert.deepEqual(await standing(cluster, [first]), before, "the primary stays");
    await switchOver(cluster, second);
    await ask(cluster, second, "INSERT INTO backlog VALUES (2)");
    const switched = await standing(cluster, [second]);

    // The standby may stream only when a reader is ready to hold its replay at the TRUNCATE, on the previous timeline.
    const admitters = await Promise.all([first, second].map((name) => refuseNewStreams(cluster, name)));
    cluster.node(absent).startHost();
    await waitUntilTrue(cluster, absent, `current_setting('primary_conninfo') ~ 'port=.?${cluster.node(second).port}'`);
    const thawReplay = await withClient(serverConfig(cluster, cluster.node(absent)), async (reader) => {
      await reader.query("BEGIN; TABLE backlog");
      for (const admit of admitters) await admit();
      await waitUntilTrue(cluster, absent, "EXISTS (SELECT FROM pg_locks WHERE NOT granted)");
      return freeze(await backendPid(cluster, absent, "startup"));
    });
    const configure = async (...change: string[]) =>
      assert.equal((await pgReplica(cluster, first, "config", ...change, "--yes")).code, 0);
    try {
      await cluster.node(second).killHost();
      await waitFor(
        "the choice of a successor",
        async () => (await cluster.node(first).view()).phase === "granted",
        deadlineMs,
      );
      await configure("set", "quorum.strict=off");
      await nextPrimary(cluster, switched, [first]);
      await ask(cluster, first, "INSERT INTO backlog VALUES (3)");
      await configure("unset", "quorum.strict");
    } finally {
      thawReplay();
    }
    cluster.node(second).startHost();
    await cluster.waitForHealthy(deadlineMs);
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT array_agg(id ORDER BY id) AS ids FROM backlog"), [
      { ids: [1, 2, 3] },
    ]);
  },
);
