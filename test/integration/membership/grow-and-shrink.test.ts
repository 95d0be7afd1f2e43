// A cluster grows from one node to five and shrinks to one, under continuous load.

import assert from "node:assert/strict";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOneWriterAtATime, expectRows, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import type { Load } from "../../support/load.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const { underLoad } = useCluster({
  names: ["a", "b", "c", "d", "e"],
  startWith: 1,
});

const deadlineMs = 60_000;

async function members(cluster: DemoCluster, asked: string): Promise<string[]> {
  const rows = await ask<{ node_id: string }>(cluster, asked, "SELECT node_id FROM pg_replica.members() ORDER BY 1");
  return rows.map(({ node_id }) => node_id);
}

async function raftIds(cluster: DemoCluster): Promise<Map<string, number>> {
  const { members } = await cluster.node("b").view();
  return new Map(members.map(({ id, name }) => [name, id]));
}

/** By a session that never left this server: everything was taken. */
function expectNoFailure(load: Load, server: string): void {
  const { refused, breaks, indeterminate } = load.session(server);
  assert.deepEqual({ refused, breaks, indeterminate }, { refused: [], breaks: 0, indeterminate: [] }, `on ${server}`);
}

/** One that was told: it follows nobody, is no replica for a load balancer, and says what it is. */
async function expectLeft(cluster: DemoCluster, name: string, log: () => Promise<string>): Promise<void> {
  await waitFor(
    `${name} to follow no primary any more`,
    async () => {
      const sql =
        "SELECT format('%s, conninfo \"%s\", %s receivers', state, current_setting('primary_conninfo'), " +
        "(SELECT count(*) FROM pg_stat_wal_receiver)) AS seen FROM (SELECT 'in recovery' AS state WHERE pg_is_in_recovery()) s";
      const [row] = await ask<{ seen: string }>(cluster, name, sql);
      return row?.seen === 'in recovery, conninfo "", 0 receivers' || (row?.seen ?? "not in recovery");
    },
    deadlineMs,
  );
  await waitFor(
    `${name} to say that it was removed`,
    async () => {
      const { self } = await cluster.node(name).view();
      return self.state === "removed" || `it is ${self.role}, ${self.state}`;
    },
    deadlineMs,
  );
  const replica = await fetch(`http://127.0.0.1:${cluster.node(name).httpPort}/replica`);
  assert.equal(replica.status, 503);
  const list = await pgReplica(cluster, name, "list");
  assert.match(list.out, new RegExp(`${name} was removed from this cluster`));
  const isDismissed = async () => /this node was removed from the cluster and no longer votes/.test(await log());
  await waitFor(`${name} to learn that its vote is not needed`, isDismissed, deadlineMs);
}

underLoad(
  "growing to five nodes and shrinking to one loses no row, and only the switchover interrupts writes",
  async (cluster, load) => {
    await waitForQuorumSet(cluster, 0, 0);
    const alone = await pgReplica(cluster, "a", "remove", "a", "--yes");
    assert.deepEqual(
      [alone.code, alone.err],
      [2, "error: a is the last node that holds data\nhint: Add another data node first."],
    );
    for (const name of ["b", "c"]) await cluster.join(name, "a");
    await cluster.waitForHealthy(deadlineMs, ["a", "b", "c"]);
    await waitForQuorumSet(cluster, 1, 2);
    for (const name of ["d", "e"]) await cluster.join(name, "b");
    await cluster.waitForHealthy(deadlineMs, ["a", "b", "c", "d", "e"]);
    await waitForQuorumSet(cluster, 2, 4);
    const first = await raftIds(cluster);
    // In the order in which they registered, which need not be the one in which they were started.
    assert.deepEqual([...first.values()].sort(), [1, 2, 3, 4, 5]);

    const dry = await pgReplica(cluster, "c", "remove", "e", "--dry-run");
    assert.match(dry.out, /^would do: remove e, which is streaming and will stop replicating, from cluster /);
    const unconfirmed = await pgReplica(cluster, "c", "remove", "e");
    assert.equal(unconfirmed.code, 2, unconfirmed.err);
    assert.match(unconfirmed.err, /cannot ask for confirmation/);
    assert.deepEqual(await members(cluster, "a"), ["a", "b", "c", "d", "e"]);

    await cluster.node("d").killHost();
    const dead = await pgReplica(cluster, "c", "remove", "d", "--yes");
    assert.deepEqual([dead.code, dead.out], [0, "d is no longer a member"], dead.err);
    const logOfE = await watchLog(cluster, "e");
    const told = await ask(cluster, "a", "SELECT pg_replica.remove_node('e')");
    assert.deepEqual(told, [{ remove_node: "node e was removed" }]);
    assert.deepEqual(await members(cluster, "a"), ["a", "b", "c"]);
    await waitForQuorumSet(cluster, 1, 2);
    await expectLeft(cluster, "e", logOfE);
    expectNoFailure(load, "a");

    // Back under the same name, as another member: its old state is what it may not bring along.
    await cluster.node("e").stopHost();
    await rm(join(cluster.node("e").pgdata, "pg_replica"), { recursive: true });
    cluster.node("e").startHost();
    await cluster.waitForHealthy(deadlineMs, ["a", "b", "c", "e"]);
    first.delete("d");
    assert.deepEqual(await raftIds(cluster), first.set("e", 6));
    expectNoFailure(load, "a");

    const over = await command(cluster, "container-stop", cluster.node("a").pgdata, "a", "b");
    assert.equal(over.code, 0, over.err);
    await cluster.waitForHealthy(deadlineMs, ["a", "b", "c", "e"]);
    const sinceMs = performance.now();
    await load.waitForSession("b", sinceMs);
    const { breaks } = load.session("b");
    for (const name of ["a", "e", "c"]) {
      const log = await watchLog(cluster, name);
      const { pgdata } = cluster.node(name);
      const leavesByItself = name === "e";
      const removed = leavesByItself
        ? await command(cluster, "container-stop", pgdata, "b", "c")
        : await pgReplica(cluster, "b", "remove", name, "--yes");
      assert.equal(removed.code, 0, removed.err);
      if (leavesByItself) assert.equal((await cluster.node(name).view()).self.raftRole, "none");
      await expectLeft(cluster, name, log);
    }
    assert.deepEqual(await members(cluster, "b"), ["b"]);
    await waitForQuorumSet(cluster, 0, 0);
    const last = await pgReplica(cluster, "b", "remove", "b", "--yes");
    assert.match(last.err, /^error: b is the last node that holds data\nhint: Add another data node first/);

    await load.waitForClient(performance.now());
    await load.stop();
    const session = load.session("b");
    assert.deepEqual([session.refused.filter(({ sentMs }) => sentMs >= sinceMs), session.breaks], [[], breaks]);
    const rows = await ask<{ id: string }>(cluster, "b", `SELECT id FROM ${load.table}`);
    expectOneWriterAtATime(load.acknowledged);
    expectRows(load, new Set(rows.map(({ id }) => Number(id))), "none");
    assert.equal((await standing(cluster, ["b"])).primary, "b");
  },
);
