// A standby returns after several promotions within one WAL segment, on a cluster that archives.
// @long

import assert from "node:assert/strict";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { timelineOf } from "../../../src/postgres/formats/wal-chain.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { copyTo, filesOfTimeline, fillSegment, sharedArchive } from "../../support/archives.js";
import { ask, standing } from "../../support/checks.js";
import { deadlineMs, roles, waitUntilTrue } from "../../support/slots.js";

const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  // In quorum mode, a crashed primary would be promoted again while the other standby is down.
  settings: { ...asynchronous, archive_mode: "on", archive_command: copyTo("../archive") },
});

let tables = 0;

async function expectReplicated(cluster: DemoCluster, primary: string, nodes: readonly string[]): Promise<void> {
  const table = `public.t${++tables}`;
  await ask(cluster, primary, `CREATE TABLE ${table} ()`);
  for (const node of nodes) await waitUntilTrue(cluster, node, `to_regclass('${table}') IS NOT NULL`);
}

async function stopStandby(cluster: DemoCluster) {
  const { primary, next, other } = await roles(cluster);
  await fillSegment(cluster, primary);
  await expectReplicated(cluster, primary, [next, other]);
  await cluster.node(other).killHost();
  await expectReplicated(cluster, primary, [next]);
  return { running: [primary, next], stopped: other };
}

/** A switchover would not do, because a clean shutdown completes the segment. */
async function crashPrimary(cluster: DemoCluster, running: string[]) {
  const before = await standing(cluster, running);
  cluster.node(before.primary).killPostmaster();
  await waitFor("a new primary", async () => (await standing(cluster, running)).token !== before.token, deadlineMs);
  const after = await standing(cluster, running);
  await expectReplicated(cluster, after.primary, running);
  return after;
}

function segmentsOf(cluster: DemoCluster, node: string, timeline: number): string[] {
  const directory = join(cluster.node(node).pgdata, "pg_wal");
  const names = readdirSync(directory).filter((name) => name.length === 24 && timelineOf(name) === timeline);
  return names.map((name) => join(directory, name));
}

/** A new primary that lacks the segment creates it after it has opened, which would undo an earlier removal. */
async function removeSegments(cluster: DemoCluster, primary: string, nodes: readonly string[], timeline: number) {
  const hasSegment = () => segmentsOf(cluster, primary, timeline).length > 0;
  await waitFor(`${primary} to have the segment of timeline ${timeline}`, hasSegment, deadlineMs);
  for (const node of nodes) for (const path of segmentsOf(cluster, node, timeline)) rmSync(path);
}

scenario("the standby catches up without a repair, and the archive gets each partial segment", async (cluster) => {
  const { running, stopped } = await stopStandby(cluster);
  const first = await crashPrimary(cluster, running);
  const second = await crashPrimary(cluster, running);
  // A rewound node lacks this file.
  await removeSegments(cluster, second.primary, running, first.timeline);
  const { primary } = await crashPrimary(cluster, running);
  const log = await watchLog(cluster, stopped);
  cluster.node(stopped).startHost();
  await expectReplicated(cluster, primary, [stopped]);
  assert.doesNotMatch(await log(), /cannot stream|full copy/);

  await fillSegment(cluster, primary);
  const archived = () => filesOfTimeline(sharedArchive(cluster), second.timeline).map((name) => name.split(".")[1]);
  // The second primary may have crashed before it archived its history file, which is then left to its successor.
  const isComplete = () => ["history", "partial"].every((kind) => archived().includes(kind)) || archived().join();
  await waitFor("the history file and the partial segment", isComplete, deadlineMs);
  assert.deepEqual(archived().sort(), ["history", "partial"]);
});

scenario("a standby that the primary cannot serve is restarted, and then re-cloned", async (cluster) => {
  const { running, stopped } = await stopStandby(cluster);
  const first = await crashPrimary(cluster, running);
  const { primary } = await crashPrimary(cluster, running);
  await removeSegments(cluster, primary, [primary], first.timeline);
  const log = await watchLog(cluster, stopped);
  cluster.node(stopped).startHost();
  for (const step of [/cannot stream .*; restarting it/, /even after a restart; re-cloning/])
    await waitFor(String(step), async () => step.test(await log()), 2 * deadlineMs);
  await expectReplicated(cluster, primary, [stopped]);
});
