// Three nodes in quorum mode: acknowledged rows survive every fault, and writes continue without one standby.
// @tier quick
// @postgres installed 17
// @long

import assert from "node:assert/strict";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { failoverTimeoutMs, useCluster, watchLog } from "../../harness/scenario.js";
import { onOneVersion } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import { knowsOf, writtenBy } from "../../support/behind.js";
import { ask, expectOnePromotion, expectSameAnswer, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure, tag } from "../../support/settings.js";
import { takeSnapshot } from "../../support/snapshot.js";
import { checkpointWithSubtransactions } from "../../support/subtransactions.js";

const { scenario, underLoad } = useCluster();

const deadlineMs = 60_000;

underLoad("the loss of the primary's host loses no acknowledged row", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const log = await watchLog(cluster, before.primary);
  await cluster.node(before.primary).killHost();
  await load.waitForNewPrimary(before);
  const others = names(cluster).filter((name) => name !== before.primary);
  expectOnePromotion(before, await standing(cluster, others));
  cluster.node(before.primary).startHost();
  await settle(load, "none");
  assert.doesNotMatch(await log(), /re-cloning|rebuilt from/, "a former primary with a sound disk keeps its data");
  await waitForQuorumSet(cluster, 1, 2);
});

onOneVersion(underLoad)("the loss of a standby's host causes no failed write", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const standby = cluster.nodes.find(({ name }) => name !== before.primary);
  assert(standby !== undefined);
  await standby.killHost();
  // No failover can begin before the lease has run out. These commits show that it was renewed.
  await load.waitForClient(performance.now() + failoverTimeoutMs, undefined, 50);
  standby.startHost();
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
  assert.deepEqual(load.client.indeterminate, []);
});

underLoad("a switchover loses no row, and the old primary becomes a synchronous standby", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  await ask(cluster, before.primary, "SELECT pg_replica.failover()");
  await load.waitForNewPrimary(before);
  await settle(load, "none");
  expectOnePromotion(before, await standing(cluster));
  await waitForQuorumSet(cluster, 1, 2);
});

underLoad("F4: no commit is acknowledged while no standby receives WAL", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== before.primary);
  const [asked = ""] = standbys;
  const receivers = await freezeReceivers(cluster, standbys);
  try {
    const frozenMs = performance.now();
    const waiting = "SELECT count(*)::int AS waiting FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    await waitFor(
      "a commit to wait for a standby, for three lease times",
      async () => {
        const [row] = await ask<{ waiting: number }>(cluster, before.primary, waiting);
        const passed = performance.now() - frozenMs >= 3 * failoverTimeoutMs;
        return (passed && (row?.waiting ?? 0) > 0) || `${row?.waiting} wait`;
      },
      deadlineMs,
    );
    const acknowledged = load.acknowledged.filter(({ sentMs }) => sentMs >= frozenMs);
    assert.deepEqual(acknowledged, []);
    // The standbys still count as streaming, so only the primary's own report can show this.
    const isShown = async () => /one has been unconfirmed/.test((await cluster.node(asked).view()).waitingFor ?? "");
    await waitFor("a standby to know that commits wait", isShown, deadlineMs);
    const doctor = await pgReplica(cluster, asked, "doctor");
    assert.equal(doctor.code, 2);
    assert.match(doctor.out, /^No node accepts writes: commits wait for 1 of /);
  } finally {
    receivers.thaw();
  }
  await waitFor("the alarm to end", async () => (await cluster.node(asked).view()).commitsWait !== true, deadlineMs);
  await load.waitForClient(performance.now());
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
});

underLoad(
  "the mode can be changed under load, and quorum mode ends only when no node requests it",
  async (cluster, load) => {
    await waitForQuorumSet(cluster, 1, 2);
    const before = await standing(cluster);
    const others = names(cluster).filter((name) => name !== before.primary);
    const log = await watchLog(cluster, before.primary);
    await configure(cluster, [before.primary], { "pg_replica.synchronous": "async" });
    await waitFor(
      "the primary to say that its setting does not apply",
      async () => /is "async" on this node, but the cluster's mode is "quorum"/.test(await log()) || "nothing yet",
      deadlineMs,
    );
    await waitForQuorumSet(cluster, 1, 2);
    await configure(cluster, others, { "pg_replica.synchronous": "async" });
    const isAsynchronous =
      "SELECT FROM pg_replica.status() WHERE synchronous = 'async' AND current_setting('synchronous_standby_names') = ''";
    await waitFor("asynchronous mode", async () => (await ask(cluster, before.primary, isAsynchronous)).length === 1);
    await load.waitForClient(performance.now());
    await configure(cluster, names(cluster), { "pg_replica.synchronous": "quorum" });
    await waitForQuorumSet(cluster, 1, 2);
    await settle(load, "none");
    assert.deepEqual(await standing(cluster), before, "the primary stays");
  },
);

onOneVersion(underLoad)("a standby leaves the synchronous set while it is tagged nosync", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const [tagged] = names(cluster).filter((name) => name !== before.primary) as [string];
  await tag(cluster, tagged, "nosync=true", { nosync: true });
  await waitForQuorumSet(cluster, 1, 1);
  const receivers = await freezeReceivers(cluster, [tagged]);
  try {
    await load.waitForClient(performance.now(), undefined, 50);
  } finally {
    receivers.thaw();
  }
  await tag(cluster, tagged, "", { nosync: false });
  await waitForQuorumSet(cluster, 1, 2);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
});

onOneVersion(scenario)(
  "a standby restored from a snapshot is not promoted without the WAL it had acknowledged",
  async (cluster) => {
    await waitForQuorumSet(cluster, 1, 2);
    const { primary } = await standing(cluster);
    const [older, other] = names(cluster).filter((name) => name !== primary) as [string, string];
    await ask(cluster, primary, "CREATE TABLE public.kept (id int)");
    await expectSameAnswer(cluster, "SELECT count(*)::int FROM public.kept");
    const putBack = takeSnapshot(cluster.node(older));
    const receivers = await freezeReceivers(cluster, [other]);
    try {
      await ask(cluster, primary, "INSERT INTO public.kept SELECT generate_series(1, 1000)");
      const lsn = await writtenBy(cluster, primary);
      const isHeard = () => knowsOf(lsn, older, cluster.node(other));
      await waitFor(`${other} to hear that ${older} has the rows`, isHeard, deadlineMs);
      // If it outlived the primary it could vote, and would then refuse to run on the snapshot's older Raft state.
      for (const name of [older, primary]) await cluster.node(name).killHost();
    } finally {
      receivers.end();
    }
    putBack();
    cluster.node(older).startHost();
    await waitFor(
      "the cluster to wait for a node that has them",
      async () => {
        const views = await Promise.all(
          [older, other].map((name) =>
            cluster
              .node(name)
              .view()
              .catch(() => null),
          ),
        );
        const reported = views.map((view) => view?.waitingFor ?? "").join(" ");
        return (
          new RegExp(`need 1 more of .*${older} \\(its disk has lost WAL or was restored`).test(reported) || reported
        );
      },
      deadlineMs,
    );
    cluster.node(primary).startHost();
    await cluster.waitForHealthy();
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT count(*)::int FROM public.kept"), [{ count: 1000 }]);
  },
);

scenario(
  "the standbys fail over after a power failure during a transaction with many subtransactions",
  async (cluster) => {
    await waitForQuorumSet(cluster, 1, 2);
    const { primary } = await standing(cluster);
    const others = names(cluster).filter((name) => name !== primary);
    await ask(cluster, primary, "CREATE TABLE saved AS SELECT 1 AS id");
    await withClient(serverConfig(cluster, cluster.node(primary)), async (client) => {
      await checkpointWithSubtransactions(cluster, client, [primary, ...others]);
      await Promise.all(cluster.nodes.map((node) => node.killHost()));
    });
    // Both let nobody in, and each is needed: one to be the primary, one to acknowledge.
    for (const name of others) cluster.node(name).startHost();
    await cluster.waitForHealthy(deadlineMs, others);
    cluster.node(primary).startHost();
    await cluster.waitForHealthy(deadlineMs);
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT id FROM saved"), [{ id: 1 }]);
  },
);

onOneVersion(scenario)("history records the start of quorum mode", async (cluster) => {
  const { primary } = await standing(cluster);
  const rows = await ask<{ description: string }>(cluster, primary, "SELECT description FROM pg_replica.history()");
  assert(rows.some(({ description }) => /Quorum mode is in force from/.test(description)));
});
