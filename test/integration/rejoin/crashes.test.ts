// A node's host is killed twice in each state of its lifecycle record. Afterwards every node has the same rows.
// @long

import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { dutyOf } from "../../../src/lifecycle/record.js";
import { lifecycleFile, readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { lockBriefly } from "../../../src/storage/state-dir-lock.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { waitUntilTrue } from "../../support/slots.js";

const { underLoad } = useCluster();
const deadlineMs = 120_000;

/** Returns the states in which the host was killed. */
async function crashInEachState(cluster: DemoCluster, node: DemoNode): Promise<string[]> {
  const stateDir = join(node.pgdata, "pg_replica");
  const stateNow = () => {
    const record = readLifecycle(stateDir);
    return [dutyOf(record), record.journal?.phase ?? record.outcome?.ending].join(" ").trim();
  };
  const seen = ["run"];
  while (!seen.includes("run complete")) {
    await waitFor(`a state after ${seen.join(", ")}`, () => !seen.includes(stateNow()), deadlineMs, 1);
    // While the test has the record's lock, the node can do the work of this state, but cannot leave it.
    await using _lock = await lockBriefly(stateDir, lifecycleFile);
    seen.push(stateNow());
    // A standby that does not stop cleanly would be re-cloned instead.
    if (seen.at(-1) === "rewind") await waitFor("the server to stop", () => node.postmasterPid() === null, deadlineMs);
    await node.killHost();
    const log = await watchLog(cluster, node.name);
    node.startHost();
    await waitForText(log, /rejoin: |is ready to start|agent started/);
    await node.killHost();
    node.startHost();
  }
  return seen;
}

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
  const states = await crashInEachState(cluster, old);
  assert(states.includes("rewind rewind"), states.join());
  await settle(load, "none");
  assert.deepEqual(await ask(cluster, old.name, "SELECT count(*)::int FROM cold"), [{ count: 1000 }]);
});

underLoad("a standby is re-cloned, although its host is killed twice in each state", async (cluster, load) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  const [states, reinit] = await Promise.all([
    crashInEachState(cluster, standby),
    pgReplica(cluster, primary, "reinit", standby.name, "--yes"),
  ]);
  assert(states.includes("re-clone"), `${states.join()}; ${reinit.err}`);
  await settle(load, "none");
});
