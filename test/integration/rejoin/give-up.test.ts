// A node stops to rejoin, and the primary that it would rejoin from is lost at that moment.
// @long

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure } from "../../support/settings.js";

const { underLoad } = useCluster({ settings: { "pg_replica.synchronous": "quorum" } });
const deadlineMs = 60_000;

/** The third node is promoted, and can not open before the first one has rejoined from it. @returns what the first one has logged */
async function loseTwoPrimaries(cluster: DemoCluster): Promise<string> {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const others = names(cluster).filter((name) => name !== before.primary);
  const first = cluster.node(before.primary);
  // It gets WAL that nobody else has.
  const receivers = await freezeReceivers(cluster, others);
  await waitFor(
    "a commit that no standby has received",
    async () => {
      const sql = "SELECT count(*)::int AS waiting FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
      const [row] = await ask<{ waiting: number }>(cluster, before.primary, sql);
      return (row?.waiting ?? 0) > 0 || "none waits";
    },
    deadlineMs,
  );
  await first.killHost();
  receivers.end();
  const second = await cluster.waitForPrimary(others);
  const third = others.find((name) => name !== second.name) ?? "";
  const log = await watchLog(cluster, first.name);
  first.startHost();
  await waitFor(
    "the old primary to be asked to rejoin",
    () => existsSync(join(first.pgdata, "pg_replica", "rejoin.json")),
    deadlineMs,
    25,
  );
  await second.killHost();

  const after = await standing(cluster, [first.name, third]);
  assert.equal(after.primary, third, "it has what was acknowledged; the first one has more, of another history");
  const late =
    "SELECT description FROM pg_replica.history() WHERE description LIKE '%did not become writable in time%'";
  assert.deepEqual(await ask(cluster, third, late), []);
  second.startHost();
  return log();
}

underLoad(
  "a rejoin that cannot begin is postponed, so that the node votes and its position counts",
  async (cluster, load) => {
    assert.match(await loseTwoPrimaries(cluster), /postponing the rejoin/);
    await settle(load, "none");
  },
);

underLoad("a new primary waits beyond the open timeout while its only standby is re-cloned", async (cluster, load) => {
  // pg_rewind refuses such a source, and the 23 MB of a copy take 15 s.
  await configure(cluster, names(cluster), { full_page_writes: "off", "pg_replica.rebuild_max_rate": "1500kB" });
  assert.match(await loseTwoPrimaries(cluster), /rebuilt from/);
  await settle(load, "none");
});
