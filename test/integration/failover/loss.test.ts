// Data loss in asynchronous mode is estimated at the failover, and reported exactly when the old primary returns.
// @common

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { asynchronous, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { knowsOf, leaveBehind, writtenBy } from "../../support/behind.js";
import { ask, expectOnePromotion, expectSameAnswer, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { crashWhenReplicated, nextPrimary } from "../../support/crash.js";
import { freezeReceivers } from "../../support/freeze.js";
import { configure } from "../../support/settings.js";
import { takeSnapshot } from "../../support/snapshot.js";

const { scenario, underLoad } = useCluster({
  settings: asynchronous,
  moreArguments: () => ["--set", "autovacuum_naptime=1"],
});

interface LossEvent {
  readonly kind: string;
  readonly node: string;
  readonly lost_bytes: string | null;
  readonly lost_transactions: string | null;
  readonly description: string;
}

function lossOf(cluster: DemoCluster, kind: "promote" | "loss", token: string): Promise<LossEvent> {
  const text = `SELECT * FROM pg_replica.history() WHERE kind = '${kind}' AND token = '${token}'`;
  return waitFor(`the ${kind} event of token ${token}`, async () => {
    const { primary } = await standing(cluster);
    return (await ask<LossEvent>(cluster, primary, text))[0];
  });
}

underLoad(
  "F23, F33: history reports a lower bound of the lost bytes at once, and the lost transactions after the rejoin",
  async (cluster, load) => {
    const before = await standing(cluster);
    const standbys = names(cluster).filter((name) => name !== before.primary);
    const receivers = await leaveBehind(cluster, load, before.primary, { rows: 50, bytes: 0 });
    try {
      await cluster.node(before.primary).killHost();
    } finally {
      receivers.end();
    }
    await load.waitForNewPrimary(before);
    const after = await standing(cluster, standbys);
    expectOnePromotion(before, after);
    const estimate = await lossOf(cluster, "promote", after.token);
    assert(Number(estimate.lost_bytes) > 0, `at least some bytes: ${JSON.stringify(estimate)}`);
    assert.match(estimate.description, /\d+ bytes behind the old primary's last known commit/);
    const metrics = async () =>
      (await fetch(`http://127.0.0.1:${cluster.node(after.primary).httpPort}/metrics`)).text();
    const expectReported = async (pattern: RegExp) => {
      for (const command of ["explain", "doctor"])
        assert.match((await pgReplica(cluster, after.primary, command)).out, pattern);
      assert.match(await metrics(), /^pg_replica_findings.*check="loss".* 1$/m);
    };
    await expectReported(/may have lost commits \(at least \d+ bytes/);
    assert.doesNotMatch(await metrics(), /^pg_replica_lost_transactions/m);

    cluster.node(before.primary).startHost();
    const exact = await lossOf(cluster, "loss", after.token);
    assert(Number(exact.lost_bytes) >= Number(estimate.lost_bytes), JSON.stringify({ estimate, exact }));
    assert.match(exact.description, new RegExp(`Node ${before.primary}, .* The failover lost \\d+ of its committed`));
    await expectReported(/lost \d+ of its committed transactions.*pgsql_tmp\.diverged/);
    assert.match(await metrics(), new RegExp(`^pg_replica_lost_transactions\\S+ ${exact.lost_transactions}$`, "m"));
    const ran = await pgReplica(cluster, after.primary, "history", "-f", "json");
    const shown = (JSON.parse(ran.out) as Array<Record<string, unknown>>).find(({ kind }) => kind === "loss");
    assert.deepEqual(
      [shown?.lost_bytes, shown?.lost_transactions],
      [exact.lost_bytes, exact.lost_transactions].map(Number),
    );

    await settle(load, "unreplicated");
    const there = await ask<{ id: string }>(cluster, after.primary, `SELECT id FROM ${load.table}`);
    const ids = new Set(there.map(({ id }) => Number(id)));
    const lost = load.acknowledged.filter(({ id, token }) => token === before.token && !ids.has(id));
    assert(lost.length >= 50);
    // Those that were written and never acknowledged are transactions too.
    const transactions = Number(exact.lost_transactions);
    const most = lost.length + load.indeterminate.length;
    assert(transactions >= lost.length && transactions <= most, `${transactions} told, ${lost.length} to ${most} lost`);
  },
);

scenario("a new cluster promotes a standby that lacks many megabytes of recent commits", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  const { self } = await cluster.node(primary).view();
  assert.deepEqual([self.maximumLagOnFailover, self.maximumLagTimeMs], [-1, 10_000]);
  // A slow machine must not make the commits too old.
  await configure(cluster, standbys, { "pg_replica.maximum_lag_time_on_failover": "5min" });
  const receivers = await freezeReceivers(cluster, standbys);
  try {
    await ask(cluster, primary, "CREATE TABLE public.bulk AS SELECT generate_series(1, 300000)");
    const end = await writtenBy(cluster, primary);
    for (const name of standbys)
      await waitFor(`${name} to hear of it`, () => knowsOf(end, primary, cluster.node(name)));
    await cluster.node(primary).killHost();
  } finally {
    receivers.end();
  }
  await cluster.waitForPrimary(standbys);
  const { lost_bytes } = await lossOf(cluster, "promote", (await standing(cluster, standbys)).token);
  assert(Number(lost_bytes) > 1024 * 1024, `${lost_bytes} bytes`);
  cluster.node(primary).startHost();
  await cluster.waitForHealthy();
});

scenario("the commits of autovacuum are not counted as lost, and those of clients are", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  const isAnalyzed = "SELECT FROM pg_stat_user_tables WHERE relname = 'stale' AND autoanalyze_count > 0";
  const receivers = await freezeReceivers(cluster, standbys);
  try {
    await ask(cluster, primary, "CREATE TABLE public.stale AS SELECT generate_series(1, 1000)");
    await waitFor(
      "autovacuum",
      async () => (await ask(cluster, primary, isAnalyzed)).length > 0 || "it has not run",
      60_000,
    );
    await ask(cluster, primary, "INSERT INTO public.stale VALUES (0)");
    await cluster.node(primary).killHost();
  } finally {
    receivers.end();
  }
  await cluster.waitForPrimary(standbys);
  const { token } = await standing(cluster, standbys);
  cluster.node(primary).startHost();
  assert.equal((await lossOf(cluster, "loss", token)).lost_transactions, "2");
  await cluster.waitForHealthy();
});

scenario(
  "after commits with synchronous_commit = off, only a clean shutdown is reported as lossless",
  async (cluster) => {
    const commit = (node: string) =>
      ask(
        cluster,
        node,
        "SELECT set_config('synchronous_commit', 'off', true), pg_logical_emit_message(true, 'test', '')",
      );
    const first = await standing(cluster);
    await commit(first.primary);
    await pgReplica(cluster, first.primary, "switchover", "--yes");
    await cluster.waitForHealthy();
    const second = await standing(cluster);
    assert.notEqual(second.token, first.token);
    assert.equal((await lossOf(cluster, "promote", second.token)).lost_transactions, "0");

    await commit(second.primary);
    await crashWhenReplicated(cluster, second.primary);
    // The cluster looks healthy until the agent has noticed the crash.
    await nextPrimary(cluster, second);
    await cluster.waitForHealthy();
    const { primary, token } = await standing(cluster);
    assert.equal((await lossOf(cluster, "promote", token)).lost_transactions, null);
    const counts = `SELECT lost_transactions FROM pg_replica.history() WHERE token = '${token}' AND lost_transactions IS NOT NULL`;
    assert.deepEqual(await ask(cluster, primary, counts), []);
    assert.match((await pgReplica(cluster, primary, "doctor")).out, /synchronous_commit = off|were not counted/);
  },
);

underLoad("history reports no loss after a switchover", async (cluster, load) => {
  const before = await standing(cluster);
  await ask(cluster, before.primary, "SELECT pg_replica.failover()");
  await load.waitForNewPrimary(before);
  await settle(load, "none");
  const { token } = await standing(cluster);
  const { lost_bytes, lost_transactions } = await lossOf(cluster, "promote", token);
  assert.deepEqual([lost_bytes, lost_transactions], ["0", "0"]);
});

scenario(
  "a primary that is rolled back to a snapshot while failover is paused yields to a node with more WAL",
  async (cluster) => {
    const before = await standing(cluster);
    const old = cluster.node(before.primary);
    await ask(cluster, old.name, "CREATE TABLE public.kept (id int)");
    await ask(cluster, old.name, "SELECT pg_replica.pause()");
    await ask(cluster, old.name, "CHECKPOINT");
    const putBack = takeSnapshot(old);
    await ask(cluster, old.name, "INSERT INTO public.kept SELECT generate_series(1, 1000)");
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT count(*)::int FROM public.kept"), [{ count: 1000 }]);

    await old.killHost();
    putBack();
    old.startHost();
    const next = await cluster.waitForPrimary(names(cluster));
    assert.notEqual(next.name, old.name);
    await ask(cluster, next.name, "SELECT pg_replica.resume()");
    assert.deepEqual(await expectSameAnswer(cluster, "SELECT count(*)::int FROM public.kept"), [{ count: 1000 }]);
  },
);
