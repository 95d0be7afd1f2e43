// Failover with a WAL archive that all nodes share.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { major } from "../../harness/installation.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { leaveBehind } from "../../support/behind.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { crashWhenReplicated } from "../../support/crash.js";
import { configureAll } from "../../support/settings.js";

// Switching segments puts the primary up to 16 MB ahead of the frozen standbys.
const { underLoad } = useCluster({
  settings: { ...asynchronous, archive_mode: "on", "pg_replica.maximum_lag_on_failover": "-1" },
});

async function valueAt(cluster: DemoCluster, node: string, expression: string): Promise<string> {
  const [row] = await ask<{ value: string | null }>(cluster, node, `SELECT (${expression})::text AS value`);
  return row?.value ?? "";
}

/** Archives the primary's last writes. Its archiver still works when no standby is reachable. */
async function fillArchive(cluster: DemoCluster, primary: string): Promise<void> {
  const file = await valueAt(cluster, primary, "pg_walfile_name(pg_switch_wal())");
  const isThere = async () => {
    const last = await valueAt(cluster, primary, "SELECT last_archived_wal FROM pg_stat_archiver");
    return last === file || `the last one is ${last}`;
  };
  await waitFor(`${file} to be archived`, isThere, 60_000);
}

/** Behind a partition, a WAL receiver hangs until its server abandons the old primary, so the archive is not read. */
async function waitForPledges(cluster: DemoCluster, standbys: readonly string[], command: string): Promise<void> {
  for (const name of standbys) {
    const hasPledged = async () => {
      const now = await valueAt(cluster, name, "current_setting('restore_command')");
      return now.trim() !== command || "it still reads it";
    };
    await waitFor(`${name} to stop reading the archive`, hasPledged, 60_000);
  }
}

underLoad(
  "archived WAL that only the old primary had does not prevent any node from following the new one",
  async (cluster, load) => {
    const archive = join(cluster.directory, "archive");
    // Like a remote archive, this hangs once its host is gone.
    const gone = join(cluster.directory, "archive-gone");
    const restore = `test ! -e ${gone} || sleep 600; cp ${archive}/%f %p`;
    await configureAll(cluster, {
      archive_command: `mkdir -p ${archive} && cp %p ${archive}/%f`,
      restore_command: restore,
    });
    const before = await standing(cluster);
    const old = cluster.node(before.primary);
    const standbys = names(cluster).filter((name) => name !== old.name);
    // Backup programs set it this way.
    await ask(cluster, old.name, `ALTER SYSTEM SET restore_command = '${restore} '`);
    const logs = await Promise.all(standbys.map((name) => watchLog(cluster, name)));
    const receivers = await leaveBehind(cluster, load, old.name, { rows: 10, bytes: 0 });
    try {
      // PostgreSQL compares the last checkpoint with the fork point, so put one past it.
      await ask(cluster, old.name, "CHECKPOINT");
      await fillArchive(cluster, old.name);
      await old.killHost();
      if (major >= 14) await waitForPledges(cluster, standbys, restore);
    } finally {
      receivers.end();
    }
    await load.waitForClient(performance.now(), old.name);
    const after = await standing(
      cluster,
      cluster.nodes.filter((node) => node !== old).map(({ name }) => name),
    );
    expectOnePromotion(before, after);
    const history = `${after.timeline.toString(16).toUpperCase().padStart(8, "0")}.history`;
    await waitFor(`${history} to be archived`, () => existsSync(join(archive, history)) || "it is not there", 60_000);
    old.startHost();
    await settle(load, "unreplicated");
    for (const log of logs)
      assert.doesNotMatch(await log(), /rewinding from/, "a standby has only what was sent to it");
    // A standby that waited for the hung archive could not be promoted.
    await writeFile(gone, "");
    await crashWhenReplicated(cluster, after.primary);
    const last = await standing(
      cluster,
      cluster.nodes.filter(({ name }) => name !== after.primary).map(({ name }) => name),
    );
    expectOnePromotion(after, last);
    await cluster.waitForHealthy(60_000);
  },
);
