// The archive is out of space across changes of primary, while max_slot_wal_keep_size is exceeded.

import assert from "node:assert/strict";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { copyTo, fillSegment, sharedArchive, waitForFiles } from "../../support/archives.js";
import { ask, names, standbysBehind } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { deadlineMs, roles, switchOver, waitUntilTrue } from "../../support/slots.js";

const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  settings: {
    archive_mode: "on",
    archive_command: `case %f in *.history) ;; *) test ! -e ../full ;; esac && ${copyTo("../archive")}`,
    max_slot_wal_keep_size: "96MB",
    wal_keep_size: "0",
  },
});

const fullFile = ({ directory }: DemoCluster) => join(directory, "full");

/** Returns a segment that the primary could not archive, once every node retains it. */
async function failToArchive(cluster: DemoCluster, primary: string): Promise<string> {
  writeFileSync(fullFile(cluster), "");
  const segment = await fillSegment(cluster, primary);
  for (const name of names(cluster))
    await waitUntilTrue(cluster, name, "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'pg_replica_wal')");
  return segment;
}

async function exceedLimit(cluster: DemoCluster, primary: string): Promise<void> {
  for (let count = 0; count < 8; count++) {
    await fillSegment(cluster, primary);
    await waitFor("the standbys", async () => (await standbysBehind(cluster)) || true, deadlineMs);
  }
}

/** Makes checkpoints and restartpoints until the standby has removed the segment. */
async function waitForRemoval(cluster: DemoCluster, primary: string, standby: string, segment: string): Promise<void> {
  const isRemoved = async () => {
    for (const name of [primary, standby]) await ask(cluster, name, "CHECKPOINT");
    return !existsSync(join(cluster.node(standby).pgdata, "pg_wal", segment)) || "it is still there";
  };
  await waitFor(`${standby} to remove ${segment}`, isRemoved, deadlineMs);
}

async function waitForOutput(cluster: DemoCluster, node: string, command: string, pattern: RegExp): Promise<void> {
  const matches = async () => {
    const { out } = await pgReplica(cluster, node, command, "-f", "json");
    return pattern.test(out) || out;
  };
  await waitFor(`${command} to show ${pattern}`, matches, deadlineMs);
}

scenario(
  "a new primary keeps inherited WAL past the limit and across a restart, and standbys report removing it",
  async (cluster) => {
    const { primary, next, other } = await roles(cluster);
    const segment = await failToArchive(cluster, primary);
    await switchOver(cluster, next);
    await exceedLimit(cluster, next);
    for (const standby of [primary, other]) await waitForRemoval(cluster, next, standby, segment);
    await waitForOutput(cluster, next, "history", new RegExp(`Node ${other} gave up the WAL from`));
    await succeed(cluster, other, "restart", next, "--in-place", "--yes");
    await cluster.waitForHealthy(deadlineMs);
    await ask(cluster, next, "CHECKPOINT");
    assert.ok(existsSync(join(cluster.node(next).pgdata, "pg_wal", segment)));
    rmSync(fullFile(cluster));
    const [before] = await ask<{ lsn: string }>(cluster, next, "SELECT pg_current_wal_lsn()::text AS lsn");
    await waitForFiles(sharedArchive(cluster), [segment, await fillSegment(cluster, next)]);
    // Until the cluster has recorded this progress, the restarted agent may queue the inherited files once more.
    const hasAdvanced = `(SELECT restart_lsn > '${before?.lsn}' FROM pg_replication_slots WHERE slot_name = 'pg_replica_wal')`;
    for (const name of names(cluster)) await waitUntilTrue(cluster, name, hasAdvanced);
  },
);

scenario("WAL that a new primary could not inherit is reported, and archived by the old one", async (cluster) => {
  const { primary, next } = await roles(cluster);
  const segment = await failToArchive(cluster, primary);
  await exceedLimit(cluster, primary);
  await waitForRemoval(cluster, primary, next, segment);
  await switchOver(cluster, next);
  await waitForOutput(cluster, next, "history", new RegExp(`Node ${next} does not have \\d+ WAL files?`));
  await waitForOutput(cluster, next, "doctor", /the archive may have a gap/);
  await waitForRemoval(cluster, next, primary, segment);
  rmSync(fullFile(cluster));
  await waitForFiles(sharedArchive(cluster), [segment]);
});
