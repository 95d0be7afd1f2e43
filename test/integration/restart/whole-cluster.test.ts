// The whole cluster is stopped, cleanly or by a power failure, and started in different orders.
// @common
// @long

import assert from "node:assert/strict";
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, names, type PrimaryStatus, settle, standing } from "../../support/checks.js";
import { Load } from "../../support/load.js";
import { plainServer } from "../../support/plain-server.js";
import { configure } from "../../support/settings.js";

const { scenario } = useCluster();

function standbysOf(cluster: DemoCluster, { primary }: PrimaryStatus): string[] {
  return names(cluster).filter((name) => name !== primary);
}

/** Load, then `stop` under it, then `start`; afterwards the load goes on and everything is checked. */
async function restart(
  cluster: DemoCluster,
  loss: "none" | "unreplicated",
  stop: (before: PrimaryStatus) => Promise<void>,
  start: (before: PrimaryStatus) => Promise<void>,
): Promise<{ before: PrimaryStatus; after: PrimaryStatus }> {
  const before = await standing(cluster);
  const load = await Load.start(cluster);
  try {
    await stop(before);
    for (const node of cluster.nodes) assert.equal(node.postmasterPid(), null, `${node.name} is down`);
    const sinceMs = performance.now();
    await start(before);
    await load.waitForClient(sinceMs);
    await settle(load, loss);
  } finally {
    await load.stop();
  }
  const after = await standing(cluster);
  assert(after.timeline >= before.timeline);
  return { before, after };
}

async function stopAtOnce(cluster: DemoCluster): Promise<void> {
  await Promise.all(cluster.nodes.map((node) => node.stopService()));
}

scenario("no row is lost if the primary is stopped last and started first", async (cluster) => {
  await restart(
    cluster,
    "none",
    async (before) => {
      for (const name of [...standbysOf(cluster, before), before.primary]) await cluster.node(name).stopService();
    },
    async (before) => {
      for (const name of [before.primary, ...standbysOf(cluster, before)]) cluster.node(name).startHost();
    },
  );
});

scenario("no row is lost if the primary is stopped first and started first", async (cluster) => {
  await restart(
    cluster,
    "none",
    async (before) => {
      for (const name of [before.primary, ...standbysOf(cluster, before)]) await cluster.node(name).stopService();
    },
    async (before) => {
      for (const name of [before.primary, ...standbysOf(cluster, before)]) cluster.node(name).startHost();
    },
  );
});

scenario("no row is lost if all nodes are stopped at once and the primary is started last", async (cluster) => {
  await restart(
    cluster,
    "none",
    () => stopAtOnce(cluster),
    async (before) => {
      for (const name of [...standbysOf(cluster, before), before.primary]) cluster.node(name).startHost();
    },
  );
});

scenario("after a full stop, the standbys fail over without the primary, which later follows", async (cluster) => {
  const { before, after } = await restart(
    cluster,
    "unreplicated",
    () => stopAtOnce(cluster),
    async (before) => {
      const others = standbysOf(cluster, before);
      for (const name of others) cluster.node(name).startHost();
      await cluster.waitForPrimary(others);
      cluster.node(before.primary).startHost();
    },
  );
  assert.notEqual(after.primary, before.primary);
});

scenario("no row is lost after a power failure of all hosts", async (cluster) => {
  await restart(
    cluster,
    "none",
    async () => {
      await Promise.all(cluster.nodes.map((node) => node.killHost()));
    },
    async () => {
      for (const node of cluster.nodes) node.startHost();
    },
  );
});

scenario("F18: a primary that is restarted without pg_replica does not become a second primary", async (cluster) => {
  const { primary } = await standing(cluster);
  const node = cluster.node(primary);
  const isPlainStandby = () =>
    waitFor(
      `${primary} to be a plain standby`,
      async () => {
        const text = "SELECT pg_is_in_recovery() AS standby, current_setting('pg_replica.enabled', true) AS managed";
        const [row] = await ask<{ standby: boolean; managed: string | null }>(cluster, primary, text).catch(() => []);
        return (row?.standby === true && row.managed === null) || JSON.stringify(row ?? "it does not answer");
      },
      60_000,
    );
  await node.stopService();
  appendFileSync(join(node.pgdata, "postgresql.conf"), "shared_preload_libraries = ''\n");
  await standing(
    cluster,
    names(cluster).filter((name) => name !== primary),
  );
  const server = await plainServer(node).start();
  try {
    await isPlainStandby();
  } finally {
    await server.stop();
  }
  rmSync(join(node.pgdata, "standby.signal"));
  const log = await watchLog(cluster, primary);
  node.startHost();
  await isPlainStandby();
  await waitForText(log, /warning: shared_preload_libraries does not name pg_replica/);
  await configure(cluster, [primary], { shared_preload_libraries: "pg_replica" });
  await node.stopService();
  node.startHost();
  await cluster.waitForHealthy(60_000);
});
