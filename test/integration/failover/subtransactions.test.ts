// A standby rejects connections after a start if a transaction with more than 64 subtransactions was open at the last
// checkpoint, until it receives WAL that lists all running transactions.
// @long

import assert from "node:assert/strict";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { killSenders, nextPrimary, stopStreaming } from "../../support/crash.js";
import { freeze, freezeReceivers } from "../../support/freeze.js";
import { checkpointWithSubtransactions } from "../../support/subtransactions.js";

// One of them has the old primary write more than a failover may lose.
const { scenario } = useCluster({ settings: { ...asynchronous, "pg_replica.maximum_lag_on_failover": "-1" } });

scenario("a standby that starts while a transaction has many subtransactions follows its primary", async (cluster) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  await withClient(serverConfig(cluster, cluster.node(primary)), async (client) => {
    await checkpointWithSubtransactions(cluster, client, [primary, standby.name]);
    await standby.stopService();
    standby.startHost();
    await waitFor(
      `${standby.name} to stream from ${primary}`,
      async () => {
        const text = "SELECT count(*)::int AS streaming FROM pg_stat_replication WHERE state = 'streaming'";
        const [row] = await ask<{ streaming: number }>(cluster, primary, text);
        return row?.streaming === 2 || `${row?.streaming} of 2 standbys do`;
      },
      30_000,
    );
    const awaitsTransaction = /streams, but accepts no connections/;
    const reinit = await pgReplica(cluster, primary, "reinit", standby.name, "--wait", "--timeout", "30", "--yes");
    assert.match(reinit.out, awaitsTransaction, reinit.err);
    await waitFor("doctor to tell why the standby is closed", async () => {
      const { out } = await pgReplica(cluster, primary, "doctor");
      return (awaitsTransaction.test(out.replace(/\s+/g, " ")) && !out.includes("reinit")) || out;
    });
    // So does one that is made anew.
    const other = names(cluster).find((name) => name !== primary && name !== standby.name) ?? "";
    await cluster.node(other).stopHost();
    await cluster.node(other).wipe();
    await waitFor(
      `${other} to be given up, so that its name is free`,
      async () => {
        const { members } = await cluster.node(primary).view();
        return members.find(({ name }) => name === other)?.state === "unreachable" || "it is not";
      },
      30_000,
    );
    const log = await watchLog(cluster, other);
    await cluster.join(other, primary);
    await waitFor(
      `${other} to stream as a new member`,
      async () => /started streaming WAL/.test(await log()) || "it does not",
      60_000,
    );
    await client.query("COMMIT");
  });
  await ask(cluster, primary, "CHECKPOINT");
  await cluster.waitForHealthy(30_000);
});

scenario("a standby that rejects connections leaves a replaced primary and follows the next one", async (cluster) => {
  const before = await standing(cluster);
  const old = cluster.node(before.primary);
  const standby = cluster.node(names(cluster).find((name) => name !== old.name) ?? "");
  const log = await watchLog(cluster, standby.name);
  await withClient(serverConfig(cluster, old), async (client) => {
    await checkpointWithSubtransactions(cluster, client, [old.name, standby.name]);
    await standby.stopService();
    standby.startHost();
    await waitFor(
      `${standby.name} to follow ${old.name} again`,
      async () => /started streaming WAL/.test(await log()) || "it does not",
      30_000,
    );
    await old.killHost();
  });
  const others = names(cluster).filter((name) => name !== old.name);
  expectOnePromotion(before, await standing(cluster, others));
  await cluster.waitForHealthy(60_000, others);
  old.startHost();
  await cluster.waitForHealthy(60_000);
});

scenario("standbys that reject connections fetch a crashed primary's last WAL, and one takes over", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  await withClient(serverConfig(cluster, cluster.node(primary)), async (client) => {
    const restartStandbys = async () => {
      await checkpointWithSubtransactions(cluster, client, [primary, ...standbys]);
      for (const name of standbys) {
        await cluster.node(name).stopService();
        const log = await watchLog(cluster, name);
        cluster.node(name).startHost();
        await waitFor(`${name} to stream`, async () => /started streaming WAL/.test(await log()), 30_000);
      }
    };
    const scene = await stopStreaming(cluster, restartStandbys);
    const insert = `INSERT INTO ${scene.table} VALUES (1)`;
    for (const text of [insert, "SELECT pg_switch_wal()", insert]) await ask(cluster, primary, text);
    // Without a service to restart it, the server stays down, and its agent goes on offering the WAL.
    const thaw = freeze(scene.old.supervisorPid ?? assert.fail("the service has exited"));
    try {
      killSenders(scene);
      const next = await nextPrimary(cluster, scene.before, standbys);
      assert.deepEqual(await ask(cluster, next.primary, `TABLE ${scene.table}`), [{ id: 1 }, { id: 1 }]);
    } finally {
      thaw();
    }
  });
  await cluster.waitForHealthy(60_000);
});

scenario(
  "an old primary that is re-cloned during a transaction with many subtransactions follows the new one",
  async (cluster) => {
    const before = await standing(cluster);
    const old = cluster.node(before.primary);
    const others = names(cluster).filter((name) => name !== old.name);
    const receivers = await freezeReceivers(cluster, others);
    try {
      for (const text of ["SELECT pg_switch_wal()", "CREATE TABLE lost ()", "CHECKPOINT"])
        await ask(cluster, old.name, text);
      const text = "SELECT pg_walfile_name(redo_lsn) AS oldest FROM pg_control_checkpoint()";
      const [needed] = await ask<{ oldest: string }>(cluster, old.name, text);
      await old.killHost();
      // Without the last checkpoint that both have it can not be rewound.
      const wal = join(old.pgdata, "pg_wal");
      for (const name of readdirSync(wal)) {
        if (/^[0-9A-F]{24}$/.test(name) && name < (needed?.oldest ?? "")) rmSync(join(wal, name));
      }
    } finally {
      receivers.end();
    }
    const { primary } = await standing(cluster, others);
    const log = await watchLog(cluster, old.name);
    await withClient(serverConfig(cluster, cluster.node(primary)), async (client) => {
      await checkpointWithSubtransactions(cluster, client, [primary]);
      old.startHost();
      await waitFor(
        `${old.name} to be copied and to stream`,
        async () => /^rebuilt from .*started streaming WAL/ms.test(await log()) || "it does not",
        60_000,
      );
      await client.query("COMMIT");
    });
    await ask(cluster, primary, "CHECKPOINT");
    await cluster.waitForHealthy(60_000);
  },
);
