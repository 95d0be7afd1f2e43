// Kills a node's host in the states of its lifecycle record.
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { dutyOf } from "../../src/lifecycle/record.js";
import { lifecycleFile, readLifecycle } from "../../src/storage/lifecycle-file.js";
import { lockBriefly } from "../../src/storage/state-dir-lock.js";
import { watchLog } from "../harness/scenario.js";
import { waitFor, waitForText } from "../harness/wait.js";

const deadlineMs = 120_000;

/** While the test has the record's lock, the node can do the work of its state, but cannot leave that state. */
export function lockLifecycle(node: DemoNode): Promise<AsyncDisposable> {
  return lockBriefly(join(node.pgdata, "pg_replica"), lifecycleFile);
}

/** Kills the host, kills it again once it has resumed its work, and starts it. */
export async function crashTwice(cluster: DemoCluster, node: DemoNode): Promise<void> {
  await node.killHost();
  const log = await watchLog(cluster, node.name);
  node.startHost();
  await waitForText(log, /rejoin: |is ready to start|agent started|votes until the start|server stays down/);
  await node.killHost();
  node.startHost();
}

/** The duty, followed by the phase or the outcome. */
function stateOf(node: DemoNode): string {
  const record = readLifecycle(join(node.pgdata, "pg_replica"));
  return [dutyOf(record), record.journal?.phase ?? record.outcome?.ending].join(" ").trim();
}

/** Crashes the node twice in each new state, up to and including `last`. Returns those states. */
export async function crashInEachState(cluster: DemoCluster, node: DemoNode, last: string): Promise<string[]> {
  const seen = ["run"];
  while (!seen.includes(last)) {
    await waitFor(`a state after ${seen.join(", ")}`, () => !seen.includes(stateOf(node)), deadlineMs, 1);
    await using _lock = await lockLifecycle(node);
    seen.push(stateOf(node));
    // A standby that does not stop cleanly would be re-cloned instead.
    if (seen.at(-1) === "rewind") await waitFor("the server to stop", () => node.postmasterPid() === null, deadlineMs);
    await crashTwice(cluster, node);
  }
  return seen;
}
