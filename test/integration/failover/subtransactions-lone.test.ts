// A single node gets no WAL that would resolve the transactions that were open at its last checkpoint.

import assert from "node:assert/strict";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { checkpointWithSubtransactions } from "../../support/subtransactions.js";

const { scenario } = useCluster({ names: ["a"] });

scenario("a single node recovers from a crash during a transaction with many subtransactions", async (cluster) => {
  const node = cluster.node("a");
  await ask(cluster, "a", "CREATE TABLE kept AS SELECT 1 AS id");
  const killed = await withClient(serverConfig(cluster, node), async (client) => {
    await checkpointWithSubtransactions(cluster, client, ["a"]);
    return node.killPostmaster();
  });
  await waitFor(
    "another postmaster to start",
    () => ![null, killed].includes(node.postmasterPid()) || "there is none",
    30_000,
  );
  await cluster.waitForPrimary(["a"]);
  assert.deepEqual(await ask(cluster, "a", "SELECT id FROM kept"), [{ id: 1 }]);
});
