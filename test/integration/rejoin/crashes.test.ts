// A node's host is killed twice in each state of its lifecycle record. Afterwards every node has the same rows.
// @long

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freeze, freezeReceivers } from "../../support/freeze.js";
import { crashInEachState, crashTwice, lockLifecycle } from "../../support/lifecycle-crashes.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { waitUntilTrue } from "../../support/slots.js";

const { underLoad } = useCluster();

underLoad("a former primary is rewound, although its host is killed twice in each state", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const old = cluster.node((await standing(cluster)).primary);
  const others = names(cluster).filter((name) => name !== old.name);
  await ask(cluster, old.name, "CREATE TABLE cold AS SELECT generate_series(1, 1000) AS id");
  const receivers = await freezeReceivers(cluster, others);
  const change = "DELETE FROM cold";
  ask(cluster, old.name, change).catch(() => undefined);
  const isWaiting = `EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = '${change}')`;
  await waitUntilTrue(cluster, old.name, isWaiting);
  await old.killHost();
  receivers.end();
  await cluster.waitForPrimary(others);
  old.startHost();
  const states = await crashInEachState(cluster, old, "run complete");
  assert(states.includes("rewind rewind"), states.join());
  await settle(load, "none");
  assert.deepEqual(await ask(cluster, old.name, "SELECT count(*)::int FROM cold"), [{ count: 1000 }]);
});

underLoad("a standby is re-cloned, although its host is killed twice in each state", async (cluster, load) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  const [states, reinit] = await Promise.all([
    crashInEachState(cluster, standby, "run complete"),
    pgReplica(cluster, primary, "reinit", standby.name, "--yes"),
  ]);
  assert(states.includes("re-clone"), `${states.join()}; ${reinit.err}`);
  await settle(load, "none");
});

for (const state of ["planned", "shut down", "claimed"] as const) {
  underLoad(`a primary's host is killed twice when its restart in place is ${state}`, async (cluster, load) => {
    await waitForQuorumSet(cluster, 1, 2);
    const node = cluster.node((await standing(cluster)).primary);
    const stateDir = join(node.pgdata, "pg_replica");
    const note = () => readLifecycle(stateDir).restart;
    // The service must not run `prepare`, which would take the restart past this state.
    freeze(node.supervisorPid ?? assert.fail("the service has exited"));
    const other = names(cluster).find((name) => name !== node.name) ?? "";
    const restart = pgReplica(cluster, other, "restart", node.name, "--in-place", "--yes");
    await waitFor("the restart to be planned", () => note() !== undefined, 60_000, 1);
    if (state !== "planned") await waitFor("the shutdown to be recorded", () => note()?.shutdownLsn !== undefined);
    if (state === "claimed") {
      await cluster.run(["prepare", "-D", node.pgdata]);
      assert(note()?.claimed && existsSync(join(stateDir, "primary-start")));
    }
    {
      await using _lock = await lockLifecycle(node);
      await crashTwice(cluster, node);
    }
    await restart;
    await settle(load, "none");
  });
}
