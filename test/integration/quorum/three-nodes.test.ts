// Quorum mode: what was acknowledged is there after every fault, and a dead standby costs no write.

import assert from "node:assert/strict";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { failoverTimeoutMs, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { knowsOf, writtenBy } from "../../support/behind.js";
import { ask, expectOnePromotion, expectSameAnswer, names, settle, standing } from "../../support/checks.js";
import { freezeReceivers } from "../../support/freeze.js";
import { configure, tag } from "../../support/settings.js";
import { takeSnapshot } from "../../support/snapshot.js";
import { checkpointWithSubtransactions } from "../../support/subtransactions.js";

const { scenario, underLoad } = useCluster({ settings: { "pg_replica.synchronous": "quorum" } });

const deadlineMs = 60_000;

/** Until the primary says so of mode and list. */
async function expectMode(cluster: DemoCluster, what: string, wanted: RegExp): Promise<void> {
  await waitFor(
    what,
    async () => {
      const { primary } = await standing(cluster);
      const [row] = await ask<{ seen: string }>(
        cluster,
        primary,
        "SELECT concat_ws(' ', synchronous, current_setting('synchronous_standby_names')) AS seen FROM pg_replica.status()",
      );
      return wanted.test(row?.seen ?? "") || (row?.seen ?? "no status");
    },
    deadlineMs,
  );
}

/** In force, with both standbys in the set: any one of them is enough. */
function inForce(cluster: DemoCluster): Promise<void> {
  return expectMode(cluster, "quorum mode with both standbys", /^quorum ANY 1 \(pg_replica_\d, pg_replica_\d\)$/);
}

underLoad("a primary whose host dies loses no acknowledged row", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  await cluster.node(before.primary).killHost();
  await load.waitForClient(performance.now(), before.primary);
  const others = names(cluster).filter((name) => name !== before.primary);
  expectOnePromotion(before, await standing(cluster, others));
  cluster.node(before.primary).startHost();
  await settle(load, "none");
  await inForce(cluster);
});

underLoad("a standby whose host dies costs no write", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  const standby = cluster.nodes.find(({ name }) => name !== before.primary);
  assert(standby !== undefined);
  await standby.killHost();
  await load.waitForClient(performance.now(), undefined, 50);
  standby.startHost();
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
  assert.deepEqual(load.client.indeterminate, []);
});

underLoad("a switchover loses nothing, and the old primary enters the set again", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  const sinceMs = performance.now();
  await ask(cluster, before.primary, "SELECT pg_replica.failover()");
  await load.waitForClient(sinceMs, before.primary);
  await settle(load, "none");
  expectOnePromotion(before, await standing(cluster));
  await inForce(cluster);
});

underLoad("nothing is acknowledged while no standby can have it", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  const receivers: number[] = [];
  for (const name of names(cluster).filter((name) => name !== before.primary)) {
    const [row] = await ask<{ pid: number }>(cluster, name, "SELECT pid FROM pg_stat_wal_receiver");
    assert(row !== undefined, `${name} has no receiver`);
    receivers.push(row.pid);
  }
  try {
    for (const pid of receivers) process.kill(pid, "SIGSTOP");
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
  } finally {
    for (const pid of receivers) process.kill(pid, "SIGCONT");
  }
  await load.waitForClient(performance.now());
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
});

underLoad("the mode is switched under load, and ends only when no node asks for it", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  const others = names(cluster).filter((name) => name !== before.primary);
  const log = await watchLog(cluster, before.primary);
  await configure(cluster, [before.primary], { "pg_replica.synchronous": "async" });
  await waitFor(
    "the primary to say that others ask for quorum mode",
    async () => /as long as another member's setting says "quorum"/.test(await log()) || "nothing yet",
    deadlineMs,
  );
  await inForce(cluster);
  await configure(cluster, others, { "pg_replica.synchronous": "async" });
  await expectMode(cluster, "asynchronous mode, and nobody waited for", /^async ?$/);
  await load.waitForClient(performance.now());
  await configure(cluster, names(cluster), { "pg_replica.synchronous": "quorum" });
  await inForce(cluster);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
});

underLoad("a standby tagged nosync leaves the set, is not waited for, and comes back", async (cluster, load) => {
  await inForce(cluster);
  const before = await standing(cluster);
  const [tagged, other] = names(cluster).filter((name) => name !== before.primary) as [string, string];
  await tag(cluster, tagged, "nosync=true", { nosync: true });
  await expectMode(cluster, `only ${other} in the list`, /^quorum ANY 1 \(pg_replica_\d\)$/);
  const receivers = await freezeReceivers(cluster, [tagged]);
  try {
    await load.waitForClient(performance.now(), undefined, 50);
  } finally {
    receivers.thaw();
  }
  await tag(cluster, tagged, "", { nosync: false });
  await inForce(cluster);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
});

scenario(
  "a standby that is put back to a snapshot is not promoted without what it had acknowledged",
  async (cluster) => {
    await inForce(cluster);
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
      for (const name of [primary, older]) await cluster.node(name).killHost();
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
        const said = views.map((view) => view?.waitingFor ?? "").join(" ");
        return new RegExp(`need 1 more of .*${older} \\(its disk was restored`).test(said) || said;
      },
      deadlineMs,
    );
    cluster.node(primary).startHost();
    await cluster.waitForHealthy();
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT count(*)::int FROM public.kept"), [{ count: 1000 }]);
  },
);

scenario("a power failure during a transaction with many subtransactions, and the primary is lost", async (cluster) => {
  await inForce(cluster);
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
});

scenario("history says when quorum mode began", async (cluster) => {
  const { primary } = await standing(cluster);
  const rows = await ask<{ description: string }>(cluster, primary, "SELECT description FROM pg_replica.history()");
  assert(rows.some(({ description }) => /Quorum mode is in force from/.test(description)));
});
