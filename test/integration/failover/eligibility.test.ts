// Which standby is promoted, depending on tags, lag, delayed replay and collations.
// @postgres 13 17
// @long

import assert from "node:assert/strict";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { asynchronous, useCluster } from "../../harness/scenario.js";
import { onOneVersion } from "../../harness/versions.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { compilePreload } from "../../preload.js";
import { knowsOf, leaveBehind, writtenBy } from "../../support/behind.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { withLibcCollation } from "../../support/collations.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { blockHandover, crashWhenReplicated } from "../../support/crash.js";
import { sessionEnded } from "../../support/expected-errors.js";
import { freezeReceivers } from "../../support/freeze.js";
import { configure, tag } from "../../support/settings.js";

const { scenario, underLoad } = useCluster({
  // Replay waits for readers for ever, and what is behind by this much is not promoted. A killed server can end in the middle
  // of a record, which is up to a page long and counts as lag.
  settings: { ...asynchronous, max_standby_streaming_delay: "-1", "pg_replica.maximum_lag_on_failover": "16kB" },
});

async function roles(cluster: DemoCluster): Promise<[string, string, string]> {
  const { primary } = await standing(cluster);
  const [first, second] = names(cluster).filter((name) => name !== primary);
  return [primary, first as string, second as string];
}

async function waitUntil(cluster: DemoCluster, node: string, what: string, condition: string): Promise<void> {
  await waitFor(
    `${node}: ${what}`,
    async () => (await ask<{ holds: boolean }>(cluster, node, `SELECT ${condition} AS holds`))[0]?.holds === true,
    30_000,
  );
}

onOneVersion(scenario)(
  "failover prefers the higher priority and never promotes a node tagged nofailover",
  async (cluster) => {
    const [primary, low, high] = await roles(cluster);
    await tag(cluster, high, "failover_priority=200", { failoverPriority: 200 });
    const before = await standing(cluster);
    await cluster.node(primary).killHost();
    await cluster.waitForPrimary([low, high]);
    const after = await standing(cluster, [low, high]);
    expectOnePromotion(before, after);
    assert.equal(after.primary, high, "its priority is higher and it has as much");
    cluster.node(primary).startHost();
    await cluster.waitForHealthy();

    await tag(cluster, primary, "nofailover=true, failover_priority=900", { nofailover: true });
    await assert.rejects(ask(cluster, low, `SELECT pg_replica.failover('${primary}')`), /may not become primary/);
    await crashWhenReplicated(cluster, high);
    await cluster.waitForPrimary([low, primary]);
    assert.equal((await standing(cluster, [low, primary])).primary, low);
    await cluster.waitForHealthy();
    await tag(cluster, primary, "", { nofailover: false });
    await tag(cluster, high, "", { failoverPriority: 100 });
  },
);

scenario(
  "F12: a paused or blocked standby replays all received WAL in a failover, and a delayed one keeps its delay",
  async (cluster) => {
    const [primary, delayed, paused] = await roles(cluster);
    await ask(cluster, primary, "CREATE TABLE held (id int); INSERT INTO held SELECT generate_series(1, 100)");
    for (const node of [delayed, paused]) {
      await waitUntil(cluster, node, "to have the table", "to_regclass('held') IS NOT NULL");
      await waitUntil(cluster, node, "and its rows", "(SELECT count(*) FROM held) = 100");
    }
    await configure(cluster, [delayed], { recovery_min_apply_delay: "1h" });
    await ask(cluster, paused, "SELECT pg_wal_replay_pause()");
    const reader = new pg.Client(serverConfig(cluster, cluster.node(paused)));
    reader.on("error", () => {});
    try {
      await reader.connect();
      await reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
      await reader.query("SELECT count(*) FROM held");
      await ask(cluster, primary, "DELETE FROM held WHERE id <= 50");
      // Removes rows that the reader still sees.
      await ask(cluster, primary, "VACUUM held");
      await ask(cluster, primary, "INSERT INTO held SELECT generate_series(101, 130)");
      const [end] = await ask<{ lsn: string }>(cluster, primary, "SELECT pg_current_wal_flush_lsn() AS lsn");
      for (const node of [delayed, paused]) {
        await waitUntil(
          cluster,
          node,
          "to have it all on disk",
          `(SELECT flushed_lsn FROM pg_stat_wal_receiver) >= '${end?.lsn}'`,
        );
        const [row] = await ask<{ behind: boolean }>(
          cluster,
          node,
          `SELECT pg_last_wal_replay_lsn() < '${end?.lsn}' AS behind`,
        );
        assert.equal(row?.behind, true, `${node} has not replayed it`);
      }
      await cluster.node(primary).killHost();
      const after = await cluster.waitForPrimary([delayed, paused]);
      assert.equal(after.name, paused);
      assert.deepEqual(await ask(cluster, delayed, "SELECT count(*)::int AS rows FROM held"), [{ rows: 100 }]);
      await assert.rejects(ask(cluster, paused, `SELECT pg_replica.failover('${delayed}')`), /delayed standby/);
      assert.deepEqual(await ask(cluster, after.name, "SELECT count(*)::int AS rows, max(id) AS last FROM held"), [
        { rows: 80, last: 130 },
      ]);
      await assert.rejects(reader.query("SELECT 1"), sessionEnded, "the reader in the way was ended");
    } finally {
      await reader.end().catch(() => {});
    }
    await configure(cluster, [delayed], { recovery_min_apply_delay: "0" });
    cluster.node(primary).startHost();
    await cluster.waitForHealthy();
    await waitFor(`${delayed} to be eligible again`, async () =>
      (await cluster.node(paused).view()).members.every(({ tags }) => !tags.nofailover),
    );
    await ask(cluster, (await standing(cluster)).primary, "DROP TABLE held");
  },
);

scenario("a standby that lacks much WAL but no commit is promoted despite the size limit", async (cluster) => {
  const [primary, ...standbys] = await roles(cluster);
  const start = await writtenBy(cluster, primary);
  for (const name of standbys) await waitUntil(cluster, name, "to catch up", `pg_last_wal_replay_lsn() >= '${start}'`);
  const receivers = await freezeReceivers(cluster, standbys);
  try {
    await ask(cluster, primary, "BEGIN; CREATE TABLE bulk AS SELECT generate_series(1, 100000); ROLLBACK");
    const end = await writtenBy(cluster, primary);
    for (const name of standbys)
      await waitFor(`${name} to hear of it`, () => knowsOf(end, primary, cluster.node(name)));
    await cluster.node(primary).killHost();
  } finally {
    receivers.end();
  }
  await cluster.waitForPrimary(standbys);
  cluster.node(primary).startHost();
  await cluster.waitForHealthy();
});

/** By twice what `maximum_lag_on_failover` allows. */
const far = { rows: 1, bytes: 2 * 16384 };

onOneVersion(underLoad)(
  "F29: a standby that lags too far is promoted only by an operator, and the cause is reported",
  async (cluster, load) => {
    const before = await standing(cluster);
    const standbys = names(cluster).filter((name) => name !== before.primary);
    const receivers = await leaveBehind(cluster, load, before.primary, far);
    try {
      await cluster.node(before.primary).killHost();
    } finally {
      receivers.end();
    }
    const why =
      /\d+ bytes behind the old primary's last known commit .* more than pg_replica.maximum_lag_on_failover \(16384\) allows/;
    for (const name of standbys) {
      await waitFor(
        `${name} to say why nobody is promoted`,
        async () => {
          const [row] = await ask<{ waiting_for: string | null }>(
            cluster,
            name,
            "SELECT waiting_for FROM pg_replica.status()",
          );
          return why.test(row?.waiting_for ?? "") || (row?.waiting_for ?? "it waits for nothing");
        },
        30_000,
      );
    }
    const [first] = standbys;
    await waitForText(async () => (await pgReplica(cluster, first as string, "list")).out, why);
    await ask(cluster, first as string, `SELECT pg_replica.failover('${first}', allow_data_loss => true)`);
    await load.waitForNewPrimary(before);
    const rows = await ask<{ description: string }>(
      cluster,
      first as string,
      "SELECT description FROM pg_replica.history()",
    );
    assert(rows.some(({ description }) => /An operator asked for .*accepting the loss of data/.test(description)));
    cluster.node(before.primary).startHost();
    await settle(load, "unreplicated");
  },
);

onOneVersion(underLoad)(
  "a crashed primary is chosen again if the standbys lag too far and cannot take its WAL",
  async (cluster, load) => {
    const before = await standing(cluster);
    const unblock = await blockHandover(cluster);
    const receivers = await leaveBehind(cluster, load, before.primary, far);
    try {
      cluster.node(before.primary).killPostmaster();
    } finally {
      receivers.end();
    }
    await load.waitForNewPrimary(before);
    await unblock();
    assert.equal((await standing(cluster)).primary, before.primary);
    await settle(load, "none");
  },
);

underLoad(
  "a standby that still streams from an isolated primary is ahead, wins, and causes no delay",
  async (cluster, load) => {
    const before = await standing(cluster);
    const [primary, behind, ahead] = await roles(cluster);
    const receiver = await freezeReceivers(cluster, [behind]);
    const cutMs = performance.now();
    try {
      await load.waitForSession(primary, cutMs, 5);
      cluster.node(primary).pauseAgent();
      // From then on it asks nobody for more.
      await waitUntil(cluster, behind, "to leave the primary", "current_setting('primary_conninfo') = ''");
    } finally {
      receiver.end();
    }
    try {
      await load.waitForRefusal(primary, cutMs);
      await load.waitForNewPrimary(before);
      const after = await standing(cluster, [behind, ahead]);
      expectOnePromotion(before, after);
      assert.equal(after.primary, ahead);
      const rows = await ask<{ kind: string; lost_bytes: string | null }>(
        cluster,
        ahead,
        `SELECT kind, lost_bytes FROM pg_replica.history() WHERE token = '${after.token}' AND kind IN ('begin', 'promote') ORDER BY index`,
      );
      assert.deepEqual(
        rows.map(({ kind }) => kind),
        ["begin", "promote"],
        "chosen at the first try",
      );
    } finally {
      cluster.node(primary).resumeAgent();
    }
    await settle(load, "unreplicated");
  },
);

onOneVersion(scenario)("standbys that sort an index differently are promoted only by an operator", async (cluster) => {
  const [primary, first, second] = await roles(cluster);
  const LD_PRELOAD = compilePreload("lab/libc-version.c", cluster.directory);
  const upgradeSystem = async (name: string) => {
    await cluster.node(name).stopHost();
    Object.assign(cluster.node(name).host, { environment: { LD_PRELOAD } });
    cluster.node(name).startHost();
    await cluster.waitForHealthy();
  };
  const doctor = async () => (await pgReplica(cluster, primary, "doctor")).out;
  const differing = async (count: number) => {
    const { members } = await cluster.node(primary).view();
    return members.filter(({ problem }) => problem?.includes("sorts text by libc 2.99")).length === count;
  };
  await upgradeSystem(first);
  await waitFor("the standby to find that no index uses the C library", () => differing(0));

  await ask(cluster, primary, "CREATE DATABASE app");
  await withClient({ ...serverConfig(cluster, cluster.node(primary)), database: "app" }, (client) =>
    client.query(withLibcCollation("CREATE TABLE users (login text COLLATE english UNIQUE)")),
  );
  for (const name of [first, second]) await upgradeSystem(name);
  await waitFor("both standbys to differ", () => differing(2));
  await waitForText(doctor, /Failover would not work now: .*sorts text by libc 2\.99/s);
  assert.match((await pgReplica(cluster, first, "failover", "--yes")).err, /sorts text by libc 2\.99/);

  const before = await standing(cluster);
  cluster.node(primary).killPostmaster();
  await waitFor("a new promotion", async () => (await standing(cluster)).token !== before.token, 60_000);
  await cluster.waitForHealthy();
  assert.equal((await standing(cluster)).primary, primary);

  await cluster.node(primary).killHost();
  const advice = /run "pg_replica failover --candidate \w", and rebuild them/;
  await waitForText(async () => (await cluster.node(first).view()).waitingFor ?? "", advice);
  await succeed(cluster, first, "failover", "--candidate", second, "--yes");
  assert.equal((await cluster.waitForPrimary([first, second])).name, second);
  await waitForText(() => succeed(cluster, first, "history"), /is the primary and sorts text by libc 2\.99/);
});
