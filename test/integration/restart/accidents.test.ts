// Accidents around a restart in place, in quorum mode.
// @long

import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, expectIdentical, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { plainServer } from "../../support/plain-server.js";
import { fillUnlogged, unloggedRows } from "../../support/unlogged.js";

const { scenario, underLoad } = useCluster({
  failoverTimeoutMs: 3000,
  settings: { "pg_replica.synchronous": "quorum" },
});
const deadlineMs = 90_000;

const stateFile = ({ pgdata }: DemoNode, name: string) => join(pgdata, "pg_replica", name);

/** The node that accepted the command may not have applied it yet. */
async function pause(cluster: DemoCluster, primary: string): Promise<void> {
  await ask(cluster, primary, "SELECT pg_replica.pause()");
  await waitFor(`${primary} to apply the pause`, async () => (await cluster.node(primary).view()).paused);
}

/** Stops the primary and claims its permit. Returns the restart note as a snapshot from before the claim would have it. */
async function stopAndClaim(cluster: DemoCluster): Promise<{ node: DemoNode; note: string }> {
  const node = cluster.node((await standing(cluster)).primary);
  const readNote = () => readFileSync(stateFile(node, "lifecycle"), "utf8");
  await pause(cluster, node.name);
  await node.stopService();
  await waitFor("the shutdown to be recorded", () => readNote().includes("shutdownLsn"), deadlineMs);
  const note = readNote();
  await cluster.run(["prepare", "-D", node.pgdata]);
  assert.ok(existsSync(stateFile(node, "primary-start")));
  return { node, note };
}

/** Returns a function that reads what the standbys log from then on. */
async function startStandbys(cluster: DemoCluster, primary: string): Promise<() => Promise<string>> {
  const standbys = names(cluster).filter((name) => name !== primary);
  const logs = await Promise.all(standbys.map((name) => watchLog(cluster, name)));
  for (const name of standbys) cluster.node(name).startHost();
  return async () => (await Promise.all(logs.map((log) => log()))).join("");
}

underLoad("a restart in place loses no commit and restores standby.signal", async (cluster, load) => {
  await fillUnlogged(cluster, "a");
  const log = await watchLog(cluster, "a");
  const { code, err } = await pgReplica(cluster, "b", "restart", "a", "--in-place", "--yes");
  assert.equal(code, 0, err);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
  await waitForText(log, /waits 30 s for this server to return.*\.public\.scratch\)/);
  assert.ok(existsSync(join(cluster.node("a").pgdata, "standby.signal")));
  await settle(load, "none");
});

scenario("a restart in place drains, and a long transaction cancels it unless it is forced", async (cluster) => {
  const session = new pg.Client(serverConfig(cluster, cluster.node("a")));
  await session.connect();
  session.on("error", () => undefined);
  try {
    await session.query("BEGIN");
    const restart = ["restart", "a", "--in-place", "--yes", "--drain-timeout", "1"];
    assert.match((await pgReplica(cluster, "b", ...restart)).err, /was canceled .* waiting for process/);
    await session.query("SELECT 1");
    const { code, err } = await pgReplica(cluster, "b", ...restart, "--force");
    assert.equal(code, 0, err);
  } finally {
    await session.end();
  }
});

scenario("a paused cluster keeps unlogged rows when the primary is stopped last", async (cluster) => {
  await pause(cluster, "a");
  for (const name of ["b", "c", "a"]) await cluster.node(name).stopService();
  for (const node of cluster.nodes) node.startHost();
  await cluster.waitForHealthy(deadlineMs);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
});

scenario(
  "unlogged rows survive a rolling restart, and restarts of the primary's service and of all",
  async (cluster) => {
    await ask(cluster, "a", "SELECT pg_replica.resume()");
    const expectKept = async () => {
      await cluster.waitForHealthy(deadlineMs);
      assert.equal(await unloggedRows(cluster, "a"), 1000);
    };
    const { code, err } = await pgReplica(cluster, "b", "restart", "--rolling", "--yes");
    assert.equal(code, 0, err);
    assert.match(err, /a stays the primary/);
    await expectKept();
    for (const order of [["a"], ["a"], ["a", "b", "c"]]) {
      for (const name of order) await cluster.node(name).stopService();
      for (const name of order.toReversed()) cluster.node(name).startHost();
      await expectKept();
    }
  },
);

scenario("standbys that were stopped and started first wait for the primary's unlogged rows", async (cluster) => {
  for (const name of ["b", "c", "a"]) await cluster.node(name).stopHost();
  const log = await startStandbys(cluster, "a");
  await waitForText(log, /waiting for a to restart/);
  cluster.node("a").startHost();
  await cluster.waitForHealthy(deadlineMs);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
});

scenario("a switchover asks about unlogged rows, and a rolling restart switches over without them", async (cluster) => {
  await fillUnlogged(cluster, "a");
  const question = /\.public\.scratch\n.*which empties all unlogged tables.*--yes/s;
  assert.match((await pgReplica(cluster, "b", "switchover")).err, question);
  for (const node of ["a", "b"])
    for (const call of ["switchover()", "switchover('c', NULL, true, false)", "failover()"])
      await assert.rejects(
        ask(cluster, node, `SELECT pg_replica.${call}`),
        /lost in a switchover: \w+\.public\.scratch/,
      );
  const columns = "i serial PRIMARY KEY, t text, a int[], n int GENERATED ALWAYS AS IDENTITY";
  await ask(cluster, "a", `CREATE UNLOGGED TABLE indexed (${columns})`);
  for (const index of ["hash (i)", "brin (i)", "gin (a)", "spgist (t)", "gist (point(i, i))"])
    await ask(cluster, "a", `CREATE INDEX ON indexed USING ${index}`);
  await ask(cluster, "a", "INSERT INTO indexed VALUES (DEFAULT, 'one', '{1}')");
  await ask(cluster, "a", "TRUNCATE scratch, indexed");
  assert.doesNotMatch((await pgReplica(cluster, "b", "switchover")).err, /unlogged/);
  assert.match((await pgReplica(cluster, "b", "restart", "--rolling", "--dry-run")).out, /switch over from a/);
  // A restart in place does not ask the cluster to wait for empty tables or their sequences.
  const log = await watchLog(cluster, "a");
  const inPlace = await pgReplica(cluster, "b", "restart", "a", "--in-place", "--yes");
  assert.equal(inPlace.code, 0, inPlace.err);
  await cluster.waitForHealthy(deadlineMs);
  assert.doesNotMatch(await log(), /to keep its unlogged tables/);
  // Rows that arrive during the standbys' restarts stop the operation before its switchover.
  const pid = cluster.node("b").postmasterPid();
  const restart = pgReplica(cluster, "a", "restart", "--rolling", "--yes");
  await waitFor("b to stop", () => cluster.node("b").postmasterPid() !== pid, deadlineMs);
  const client = new pg.Client(serverConfig(cluster, cluster.node("a")));
  await client.connect();
  await client.query("INSERT INTO scratch SELECT generate_series(1, 1000)").finally(() => client.end());
  assert.match((await restart).err, /Run "pg_replica restart a --in-place"/);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
});

scenario(
  "an unlogged sequence keeps its value, also on a former standby while another standby is down",
  async (cluster) => {
    const [server] = await ask<{ version: string }>(
      cluster,
      "a",
      "SELECT current_setting('server_version_num') AS version",
    );
    // Unlogged sequences exist from PostgreSQL 15 on.
    if (Number(server?.version) < 150_000) return;
    const moveTo = async (name: string) => {
      const { code, err } = await pgReplica(cluster, name, "switchover", "--candidate", name, "--yes");
      assert.equal(code, 0, err);
      await cluster.waitForHealthy(deadlineMs);
    };
    const next = async () => (await ask<{ n: number }>(cluster, "b", "SELECT nextval('tickets')::int AS n"))[0]?.n;
    await ask(cluster, "b", "SELECT pg_replica.switchover('b', NULL, false, discard_unlogged => true)");
    await cluster.waitForPrimary(["b"]);
    await cluster.waitForHealthy(deadlineMs);
    await ask(cluster, "b", "CREATE UNLOGGED SEQUENCE tickets");
    assert.equal(await next(), 1);
    assert.match(
      (await pgReplica(cluster, "a", "restart", "--rolling", "--dry-run")).err,
      /\.public\.tickets\n.*b stays the primary/s,
    );
    for (const name of ["c", "b"]) await cluster.node(name).stopService();
    cluster.node("b").startHost();
    await cluster.waitForPrimary(["b"]);
    cluster.node("c").startHost();
    await cluster.waitForHealthy(deadlineMs);
    assert.equal(await next(), 2);
    await ask(cluster, "b", "DROP SEQUENCE tickets");
    await moveTo("a");
  },
);

scenario("a used permit cannot be claimed from a copy of the note", async (cluster) => {
  const { node, note } = await stopAndClaim(cluster);
  const log = await watchLog(cluster, node.name);
  writeFileSync(stateFile(node, "lifecycle"), note);
  node.startHost();
  await cluster.waitForHealthy(deadlineMs);
  await waitForText(log, /starting as a standby: the restart permit has already been used/);
  assert.equal(await unloggedRows(cluster, node.name), 0);
});

for (const [kind, problem, field] of [
  ["an expired ticket", "has expired", /^\d+/],
  ["a ticket from another boot", "was written for another", /\S+$/m],
] as const) {
  scenario(`the server ignores ${kind}`, async (cluster) => {
    const { node } = await stopAndClaim(cluster);
    const ticket = stateFile(node, "primary-start");
    writeFileSync(ticket, readFileSync(ticket, "utf8").replace(field, "0"));
    const log = await watchLog(cluster, node.name);
    const server = await plainServer(node).start();
    try {
      assert.ok((await log()).includes(`It ${problem}`));
      assert.ok(!existsSync(ticket));
      await cluster.waitForHealthy(deadlineMs);
    } finally {
      await server.stop();
    }
    node.startHost();
  });
}

scenario("a server that starts outside recovery after a failover is stopped and rewound", async (cluster) => {
  await ask(cluster, "a", "CREATE TABLE kept (id int, at timestamptz DEFAULT now())");
  const { node } = await stopAndClaim(cluster);
  await ask(cluster, "b", "SELECT pg_replica.resume()");
  const { primary } = await standing(
    cluster,
    names(cluster).filter((name) => name !== node.name),
  );
  await ask(cluster, primary, "INSERT INTO kept VALUES (1)");
  // The changed parameter makes the server write WAL at once. The agent may stop it before pg_ctl has seen it ready.
  const started = await watchLog(cluster, node.name);
  await plainServer(node).tryStart(["-N", "30"]);
  await waitForText(started, /database system is ready to accept connections/);
  await assert.rejects(
    ask(cluster, node.name, "INSERT INTO kept VALUES (2)"),
    /does not currently allow writes|read-only|terminat|shutting down|ECONNREFUSED|ECONNRESET|ENOENT/,
  );
  await waitFor("the agent to stop the server", () => node.postmasterPid() === null, deadlineMs);
  const log = await watchLog(cluster, node.name);
  node.startHost();
  await cluster.waitForHealthy(deadlineMs);
  await waitForText(log, /rewound from/);
  assert.deepEqual([...(await expectIdentical(cluster, "kept"))], [1]);
});

scenario("after a power failure, the standbys do not wait for the primary's unlogged rows", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  await fillUnlogged(cluster, primary);
  for (const name of [...standbys, primary]) await cluster.node(name).killHost();
  const log = await startStandbys(cluster, primary);
  await cluster.waitForPrimary(standbys);
  assert.doesNotMatch(await log(), /waiting for \w+ to restart/);
});
