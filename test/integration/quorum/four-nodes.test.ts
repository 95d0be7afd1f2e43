// Four nodes in quorum mode: each commit waits for one standby, and any three nodes are enough. One may be lost without a
// loss; with two gone nothing is acknowledged, nothing is promoted, and nothing that was acknowledged is lost.

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { failoverTimeoutMs, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";

const { underLoad } = useCluster({
  names: ["a", "b", "c", "d"],
  settings: { "pg_replica.synchronous": "quorum" },
});

const deadlineMs = 60_000;

async function oneOfThree(cluster: DemoCluster): Promise<void> {
  await waitFor(
    "commits to wait for one of three standbys",
    async () => {
      const { primary } = await standing(cluster);
      const sql = `SELECT concat_ws(' ', synchronous, current_setting('synchronous_standby_names')) AS seen
        FROM pg_replica.status()`;
      const [row] = await ask<{ seen: string }>(cluster, primary, sql);
      return /^quorum ANY 1 \((\w+, ){2}\w+\)$/.test(row?.seen ?? "") || (row?.seen ?? "no answer");
    },
    deadlineMs,
  );
}

underLoad("one node lost costs no row, two cost the writes until one of them is back", async (cluster, load) => {
  await oneOfThree(cluster);
  const before = await standing(cluster);
  await cluster.node(before.primary).killHost();
  await load.waitForClient(performance.now(), before.primary, 20);
  const three = names(cluster).filter((name) => name !== before.primary);
  const second = await standing(cluster, three);
  expectOnePromotion(before, second);

  await cluster.node(second.primary).killHost();
  const goneMs = performance.now();
  const left = three.filter((name) => name !== second.primary);
  await waitFor(
    "both nodes that are left to know no leader, two lease times after the second death",
    async () => {
      const views = await Promise.all(left.map((name) => cluster.node(name).view()));
      const leaders = views.flatMap(({ leader }) => (leader === null ? [] : [leader]));
      if (leaders.length > 0) return `led by ${leaders.join(", ")}`;
      return performance.now() - goneMs >= 2 * failoverTimeoutMs || "not yet";
    },
    deadlineMs,
  );
  for (const name of left) {
    assert.deepEqual(await ask(cluster, name, "SELECT pg_is_in_recovery() AS standby"), [{ standby: true }]);
  }
  const acknowledged = load.acknowledged.filter(({ sentMs }) => sentMs >= goneMs);
  assert.deepEqual(acknowledged, [], "acknowledged with two of four");

  const backMs = performance.now();
  cluster.node(before.primary).startHost();
  await load.waitForClient(backMs, second.primary);
  cluster.node(second.primary).startHost();
  await settle(load, "none");
});
