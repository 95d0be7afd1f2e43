// Asynchronous mode belongs to the cluster that chose it, although only its first node has the setting.

import assert from "node:assert/strict";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const { scenario } = useCluster({
  moreArguments: (name) => (name === "a" ? ["--set", "pg_replica.synchronous=async"] : []),
});

/** True if a commit with `synchronous_commit = off` returns before it is flushed, which quorum mode never allows. */
function skipsFlush(cluster: DemoCluster, name: string): Promise<boolean> {
  return withClient(serverConfig(cluster, cluster.node(name)), async (client) => {
    await client.query("SET synchronous_commit = off");
    const { rows } = await client.query("INSERT INTO t VALUES (1) RETURNING pg_current_wal_insert_lsn() AS lsn");
    return (await client.query("SELECT WHERE pg_current_wal_flush_lsn() < $1", [rows[0].lsn])).rowCount === 1;
  });
}

scenario("a failover to a node with the default setting keeps the mode", async (cluster) => {
  await ask(cluster, "a", "CREATE TABLE t (i int)");
  await succeed(cluster, "a", "switchover", "--candidate", "b", "--yes");
  await succeed(cluster, "b", "remove", "a", "--yes");
  assert.deepEqual(await ask(cluster, "b", "SHOW pg_replica.synchronous"), [{ "pg_replica.synchronous": "quorum" }]);
  await waitFor("a commit that does not wait for its flush", () => skipsFlush(cluster, "b"));
  const { synchronous, awaitsQuorumMode } = await cluster.node("b").view();
  assert.deepEqual([synchronous, awaitsQuorumMode], ["async", undefined]);

  await succeed(cluster, "b", "config", "set", "pg_replica.synchronous=quorum", "--yes");
  await waitForQuorumSet(cluster, 1, 1);
  const unconfirmed = await pgReplica(cluster, "b", "config", "set", "pg_replica.synchronous=async");
  assert.equal(unconfirmed.code, 2);
  assert.match(unconfirmed.err, /warning: this ends quorum mode: a failover can then lose acknowledged commits/);
  assert.equal(await skipsFlush(cluster, "b"), false);
});
