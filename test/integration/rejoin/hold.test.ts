// Nodes crash, or cannot write their record, while a restore holds them. Afterwards every node has the rows of its target.
// @long

import assert from "node:assert/strict";
import { mkdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { temporaryPath } from "../../../src/storage/disk.js";
import { lifecycleFile } from "../../../src/storage/lifecycle-file.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitForText } from "../../harness/wait.js";
import { readyToArchive, succeed } from "../../support/backups.js";
import { standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { prepareAfterFailedStart } from "../../support/failed-start.js";
import { crashInEachState } from "../../support/lifecycle-crashes.js";
import { addRow, prepareRestores, rowsEverywhere } from "../../support/restores.js";

const { scenario } = useCluster({ failoverTimeoutMs: 4000, settings: readyToArchive });

scenario("a restore completes although the restoring node's host is killed twice in each state", async (cluster) => {
  await prepareRestores(cluster);
  const target = await addRow(cluster, 1);
  await addRow(cluster, 2);
  const [states, restore] = await Promise.all([
    crashInEachState(cluster, cluster.node("b"), "restart"),
    pgReplica(cluster, "c", "restore", "--to", target, "--node", "b", "--yes"),
  ]);
  assert.equal(restore.code, 0, restore.err);
  assert(states.includes("hold") && states.some((state) => state.startsWith("swap")), `${states}; ${restore.err}`);
  await addRow(cluster, 3);
  assert.deepEqual(await rowsEverywhere(cluster), [1, 3]);
});

scenario("a node that has missed a restore and cannot record its hold fails, instead of starting", async (cluster) => {
  const { primary } = await standing(cluster);
  const absent = cluster.nodes.find(({ name }) => name !== primary) ?? assert.fail();
  const rows = await rowsEverywhere(cluster);
  const target = await addRow(cluster, 4);
  await addRow(cluster, 5);
  await absent.killHost();
  await succeed(cluster, primary, "restore", "--to", target, "--yes");

  const obstacle = temporaryPath(join(absent.pgdata, "pg_replica", lifecycleFile));
  mkdirSync(obstacle);
  const { code, err } = await prepareAfterFailedStart(cluster, absent);
  assert.match(err, /votes until the start is done.*lifecycle: writing failed/s);
  assert.equal(code, 1, err);

  rmdirSync(obstacle);
  const log = await watchLog(cluster, absent.name);
  absent.startHost();
  assert.deepEqual(await rowsEverywhere(cluster), [...rows, 4]);
  await waitForText(log, /before the last restore or upgrade.*(rewound|rebuilt) from/s);
});
