// A node stops to rejoin, and the primary that it would rejoin from is lost at that moment.
// @long

import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { freeze, freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure } from "../../support/settings.js";
import { waitUntilTrue } from "../../support/slots.js";

const { underLoad } = useCluster({ settings: { "pg_replica.synchronous": "quorum" } });
const deadlineMs = 60_000;

/** The third node is promoted, and cannot open before the first one has rejoined from it. @returns a reader of the first one's log */
async function loseTwoPrimaries(cluster: DemoCluster): Promise<() => Promise<string>> {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const others = names(cluster).filter((name) => name !== before.primary);
  const first = cluster.node(before.primary);
  // It gets WAL that nobody else has.
  const receivers = await freezeReceivers(cluster, others);
  // The load's commits will not do, because a receiver may have written them before it was frozen.
  const commit = "SELECT pg_logical_emit_message(true, current_user, md5(random()::text))";
  ask(cluster, first.name, commit).catch(() => undefined);
  const isWaiting = `EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = '${commit}')`;
  await waitUntilTrue(cluster, first.name, isWaiting);
  await first.killHost();
  receivers.end();
  const second = await cluster.waitForPrimary(others);
  const third = others.find((name) => name !== second.name) ?? "";
  const log = await watchLog(cluster, first.name);
  first.startHost();
  await waitFor("the old primary's server to start", () => first.postmasterPid(), deadlineMs, 25);
  // The service runs the rejoin once the server has stopped for it. It must not find the second primary.
  const thaw = freeze(first.supervisorPid ?? assert.fail("the service has exited"));
  try {
    const isAsked = () => readLifecycle(join(first.pgdata, "pg_replica")).order !== undefined;
    await waitFor("the old primary to be asked to rejoin", isAsked, deadlineMs, 25);
    await second.killHost();
  } finally {
    thaw();
  }

  // This can take a postponed rejoin, three attempts at a rewind, and a copy at a limited rate.
  await cluster.waitForPrimary([first.name, third], 3 * deadlineMs);
  const after = await standing(cluster, [first.name, third]);
  assert.equal(after.primary, third, "it has what was acknowledged; the first one has more, of another history");
  const late =
    "SELECT description FROM pg_replica.history() WHERE description LIKE '%did not become writable in time%'";
  assert.deepEqual(await ask(cluster, third, late), []);
  second.startHost();
  return log;
}

underLoad(
  "a rejoin that cannot begin is postponed, so that the node votes and its position counts",
  async (cluster, load) => {
    await waitForText(await loseTwoPrimaries(cluster), /postponing the rejoin/);
    await settle(load, "none");
  },
);

underLoad("a new primary waits beyond the open timeout while its only standby is re-cloned", async (cluster, load) => {
  // pg_rewind refuses such a source, and the 23 MB of a copy take 15 s.
  await configure(cluster, names(cluster), { full_page_writes: "off", "pg_replica.rebuild_max_rate": "1500kB" });
  await waitForText(await loseTwoPrimaries(cluster), /rebuilt from/);
  await settle(load, "none");
});
