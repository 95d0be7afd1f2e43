// A standby cluster: following, a planned swap, and a promotion after the loss of the other side.
// @postgres 13
// @long

import assert from "node:assert/strict";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { expandHosts } from "../../../src/postgres/client/conninfo.js";
import { inspectServer } from "../../../src/postgres/standby-cluster/remote.js";
import { failoverTimeoutMs, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { followAdvice } from "../../support/advice.js";
import { ask } from "../../support/checks.js";
import {
  changeRole,
  countRejoins,
  prepareSecondCluster,
  startStandbyCluster,
  upstreamDsn,
  waitForDoctor,
  waitForStandbyCluster,
  waitForValue,
} from "../../support/cluster-pair.js";
import { pgReplica } from "../../support/commands.js";
import { subscribeSql, subscriptionSql } from "../../support/restores.js";
import { takeSnapshot } from "../../support/snapshot.js";

const { scenario } = useCluster({ names: ["a"] });
let second: DemoCluster | undefined;
after(() => second?.destroy());

const rows = "SELECT string_agg(v, ' ' ORDER BY v) FROM t";

scenario(
  "a standby cluster follows, swaps roles without loss, and is rewound after a forced promotion",
  async (east) => {
    const west = await prepareSecondCluster(east, { names: ["x", "y"], failoverTimeoutMs });
    second = west;
    await ask(east, "a", "CREATE TABLE t AS SELECT '1' AS v");
    await ask(east, "a", subscribeSql);
    await configure(east, "allow", "192.0.2.0/24", "--ssl");
    await startStandbyCluster(west, ["--upstream", upstreamDsn(east, west)]);
    await ask(east, "a", "INSERT INTO t VALUES ('2')");
    await waitForValue(west, rows, "1 2");
    await expectRoles(west);
    await waitForDoctor(west, "x", /A promotion would work now.* s on x.*would lack: managed backups.*ssl is off/s);
    // The first version of the configuration replaces the files that were copied from the upstream.
    await configure(west, "set", "work_mem=5MB");
    await waitForValue(west, "SHOW work_mem", "5MB");
    await waitForValue(west, "SELECT count(*)::int FROM pg_hba_file_rules WHERE address = '192.0.2.0'", 1);
    await configure(east, "allow", "198.51.100.0/24", "--no-ssl");
    await waitForDoctor(west, "x", /lacks 1 of the access rules/);

    const early = await pgReplica(west, "x", "promote-cluster", "--yes", "--allow-data-loss");
    assert.match(early.err, /the upstream still has a primary/);
    const leaked = await pgReplica(
      east,
      "a",
      "demote-cluster",
      "--yes",
      "--upstream",
      `host=127.0.0.1 port=${west.node("x").port} password=hunter2`,
    );
    assert.match(leaked.err, /it contains a password/);
    assert.doesNotMatch(leaked.err, /hunter2/);
    const demote = ["demote-cluster", "--upstream", upstreamDsn(west, east)];
    await ask(east, "a", "CREATE UNLOGGED TABLE cache AS SELECT 1");
    assert.match((await pgReplica(east, "a", ...demote, "--dry-run")).err, /unlogged tables and sequences on node "a"/);
    assert.equal((await changeRole(east, "a", ...demote, "--dry-run")).role, "primary");
    await ask(east, "a", "INSERT INTO t VALUES ('3')");
    assert.equal((await changeRole(east, "a", ...demote)).role, "standby");
    // The only node that can prove the handover has restarted. Its agent is then away for a moment.
    assert.equal((await ask(east, "a", "SELECT WHERE pg_is_in_recovery()")).length, 1);
    const agentPid = east.node("a").agentPid();
    if (agentPid) process.kill(agentPid, "SIGKILL");
    const promoted = await changeRole(west, "y", "promote-cluster");
    assert.deepEqual([promoted.role, promoted.lossless, promoted.node], ["primary", true, "x"]);
    await ask(west, "x", "INSERT INTO t VALUES ('4')");
    await waitForValue(west, subscriptionSql, "true feed");
    await west.waitForHealthy();
    await waitForValue(east, rows, "1 2 3 4");
    assert.deepEqual(
      [await countRejoins(east), await countRejoins(west)],
      [
        { rewinds: 0, copies: 0 },
        { rewinds: 0, copies: 0 },
      ],
    );

    // West makes a commit that east never receives, and is then lost.
    await east.node("a").stopService();
    await ask(west, "x", "INSERT INTO t VALUES ('lost')");
    await Promise.all(west.nodes.map((node) => node.killHost()));
    east.node("a").startHost();
    await waitFor("a to run", async () => (await east.node("a").view()).self.role === "standby", 60_000);
    assert.match((await pgReplica(east, "a", "promote-cluster", "--yes")).err, /the upstream cannot be asked/);
    assert.equal(
      JSON.parse(await followAdvice(east, "a", "promote-cluster --allow-data-loss", "--json")).lossless,
      false,
    );
    await ask(east, "a", "INSERT INTO t VALUES ('5')");
    // The subscription would skip the rows that west has confirmed.
    await waitForValue(east, subscriptionSql, "false feed");

    for (const node of west.nodes) node.startHost();
    await west.waitForHealthy();
    // A restart of every node could have been a restore, so only the switchover is reported.
    const switched = await pgReplica(west, "y", "switchover", "--yes");
    assert.equal(switched.code, 0, switched.err);
    await west.waitForHealthy();
    await waitForValue(west, "SELECT jsonb_array_length(pg_replica.cluster_role() -> 'failovers')", 1);
    await ask(west, (await west.waitForPrimary(["x", "y"])).name, "INSERT INTO t VALUES ('too')");
    await waitForValue(west, rows, "1 2 3 4 lost too");
    const { cluster, history } = await inspectServer(expandHosts(upstreamDsn(west, east))[0] ?? "");
    assert.deepEqual(cluster?.failovers, [{ ...history.ancestors.at(-1), to: history.timeline }]);
    const follow = ["demote-cluster", "--upstream", upstreamDsn(east, west)];
    assert.match((await pgReplica(west, "y", ...follow, "--yes")).err, /add --allow-data-loss/);
    await changeRole(west, "y", ...follow, "--allow-data-loss");
    await waitForValue(west, rows, "1 2 3 4 5");
    await waitForStandbyCluster(west);
    assert.deepEqual(await countRejoins(west), { rewinds: 2, copies: 0 });

    // East is put back to a disk snapshot, so that only west has the last commit.
    const a = east.node("a");
    await a.killHost();
    const rollBack = takeSnapshot(a);
    a.startHost();
    await east.waitForHealthy();
    await ask(east, "a", "INSERT INTO t VALUES ('6')");
    await waitForValue(west, rows, "1 2 3 4 5 6");
    await a.killHost();
    await waitForDoctor(west, "x", /no server of the upstream can be followed/);
    rollBack();
    a.startHost();
    await east.waitForHealthy();
    await waitForDoctor(west, "x", /lacks the commits between .* not known to have lost them in a failover/);
    await waitForValue(west, rows, "1 2 3 4 5 6");
    assert.equal((await changeRole(west, "y", "set-upstream", "--upstream", upstreamDsn(east, west))).lossless, false);
    await waitForValue(west, rows, "1 2 3 4 5");
  },
);

async function configure(cluster: DemoCluster, ...args: string[]): Promise<void> {
  const { code, err } = await pgReplica(cluster, cluster.nodes[0]?.name ?? "", "config", ...args, "--yes");
  assert.equal(code, 0, err);
}

async function expectRoles(cluster: DemoCluster): Promise<void> {
  const get = (node: string, path: string) => fetch(`http://127.0.0.1:${cluster.node(node).httpPort}${path}`);
  const paths = ["/standby-leader", "/leader", "/read-only", "/replica", "/primary"];
  const statuses = (node: string) => Promise.all(paths.map(async (path) => (await get(node, path)).status));
  assert.deepEqual(await statuses("x"), [200, 200, 200, 503, 503]);
  assert.deepEqual(await statuses("y"), [503, 503, 200, 200, 503]);
  assert.match(await (await get("x", "/metrics")).text(), /_standby_leader\{.*\} 1/);
  const { out } = await pgReplica(cluster, "y", "topology");
  assert.match(
    out,
    /\| x .* Standby Leader +\| streaming \| 127\.0\.0\.1:\d+ .*\n\| \+ y .* Replica +\| streaming \| x /,
  );
}
