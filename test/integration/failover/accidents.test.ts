// A failover depends on no login, free connection, catalog lock or valid configuration file.
// A node returns although the primary has no free connection, or its old process ID is taken.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, copyFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { account, own } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, standing } from "../../support/checks.js";
import { succeed } from "../../support/commands.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const { scenario } = useCluster({ settings: { "pg_replica.synchronous": "quorum", max_connections: "12" } });

async function connect(cluster: DemoCluster, name: string): Promise<pg.Client> {
  const client = new pg.Client(serverConfig(cluster, cluster.node(name)));
  client.on("error", () => {});
  await client.connect();
  return client;
}

/** Adds superusers' sessions to `clients` until the server has no connection left, not even a reserved one. */
async function fill(cluster: DemoCluster, name: string, clients: pg.Client[]): Promise<void> {
  await assert.rejects(
    async () => {
      while (clients.length <= 12) clients.push(await connect(cluster, name));
    },
    { code: "53300" },
  );
}

async function waitForQuorumStandbys(cluster: DemoCluster, primary: string): Promise<void> {
  await waitForQuorumSet(cluster, 1, 2);
  const sql = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'";
  await waitFor("two quorum standbys", async () => (await ask(cluster, primary, sql)).length === 2, 30_000);
}

scenario("fails over while catalogs are locked and the standbys have typos and no local login", async (cluster) => {
  const before = await standing(cluster);
  await waitForQuorumStandbys(cluster, before.primary);
  const standbys = names(cluster).filter((name) => name !== before.primary);
  for (const name of standbys) {
    const { pgdata } = cluster.node(name);
    const hba = join(pgdata, "pg_hba.conf");
    writeFileSync(hba, `local all all reject\nlocal replication all reject\n${readFileSync(hba, "utf8")}`);
    appendFileSync(join(pgdata, "postgresql.conf"), "wal_keep_segments = 64\nwork_mem = 8 MB\n");
    await ask(cluster, name, "SELECT pg_reload_conf()");
  }
  const [writer, locker] = [await connect(cluster, before.primary), await connect(cluster, before.primary)];
  await writer.query("CREATE TABLE kept (i int); INSERT INTO kept VALUES (1)");
  await writer.query("SET synchronous_commit = remote_apply; INSERT INTO kept VALUES (2)");
  await locker.query("BEGIN; LOCK pg_description, pg_proc, pg_class, pg_database");
  await writer.query("INSERT INTO kept VALUES (3)");
  // New agents have never read the marker, and their SQL workers cannot connect.
  for (const name of standbys) cluster.node(name).killAgent();
  await cluster.node(before.primary).killHost();

  const { name: primary } = await cluster.waitForPrimary(standbys);
  assert.deepEqual(await ask(cluster, primary, "SELECT count(*)::int FROM kept"), [{ count: 3 }]);
  cluster.node(before.primary).startHost();
  await cluster.waitForHealthy();
  expectOnePromotion(before, await standing(cluster));
  const notices = "SELECT FROM pg_replica.history() WHERE kind = 'notice' AND description ~ 'disabled line'";
  await waitFor("history to name each line", async () => (await ask(cluster, primary, notices)).length === 4, 30_000);
});

scenario("rewinds and re-clones a node while the primary has no free connection", async (cluster) => {
  const { primary: former } = await standing(cluster);
  await waitForQuorumStandbys(cluster, former);
  const senders = await ask<{ pid: number }>(cluster, former, "SELECT pid FROM pg_stat_replication");
  for (const { pid } of senders) process.kill(pid, "SIGSTOP");
  await ask(cluster, former, "CHECKPOINT");
  await cluster.node(former).killHost();
  const { name: primary } = await cluster.waitForPrimary(names(cluster).filter((name) => name !== former));
  const observer = await connect(cluster, primary);
  const clients = [observer];
  const log = await watchLog(cluster, former);
  const waitForReturn = async (outcome: RegExp) => {
    await waitFor(`${outcome} in the log`, () => log().then((text) => outcome.test(text) || text.slice(-2000)), 60_000);
    const sql = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'";
    await waitFor("two quorum standbys", async () => (await observer.query(sql)).rowCount === 2, 30_000);
  };
  try {
    // Another node's check may hold a connection for a moment.
    await waitFor("every connection to be taken", () =>
      fill(cluster, primary, clients).then(() => clients.length === 12),
    );
    cluster.node(former).startHost();
    await waitForReturn(/rewound from/);
    await succeed(cluster, former, "reinit", former, "--yes");
    await waitForReturn(/rebuilt from/);
    assert.doesNotMatch(await log(), /too many clients/);
  } finally {
    for (const client of clients) await client.end();
  }
});

scenario("starts a standby after a power failure, although another program has its process ID", async (cluster) => {
  const { primary } = await standing(cluster);
  const node = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  await node.killHost();
  const other = spawn("sleep", ["600"], { ...account, cwd: "/", stdio: "ignore" });
  try {
    const lockIn = (directory: string) => join(directory, `.s.PGSQL.${node.port}.lock`);
    for (const path of [join(node.pgdata, "postmaster.pid"), lockIn(cluster.socketDirectory)])
      writeFileSync(path, readFileSync(path, "utf8").replace(/^\d+/, String(other.pid)));
    // postmaster.pid does not name a second socket directory.
    const second = join(cluster.directory, "sockets-2");
    mkdirSync(second);
    copyFileSync(lockIn(cluster.socketDirectory), lockIn(second));
    for (const path of [second, lockIn(second)]) own(path);
    const setting = `unix_socket_directories = '${cluster.socketDirectory}, ${second}'\n`;
    appendFileSync(join(node.pgdata, "postgresql.auto.conf"), setting);
    node.startHost();
    await cluster.waitForHealthy();
    assert.equal(readFileSync(lockIn(second), "utf8").split("\n")[0], String(node.postmasterPid()));
    assert.deepEqual([other.exitCode, other.signalCode], [null, null]);
  } finally {
    other.kill();
  }
});

// This leaves a node down, so it comes last.
scenario("fails over while the standbys have no free connection and their workers were terminated", async (cluster) => {
  const before = await standing(cluster);
  await waitForQuorumStandbys(cluster, before.primary);
  const standbys = names(cluster).filter((name) => name !== before.primary);
  const held = new Map<string, pg.Client[]>();
  try {
    for (const name of standbys) {
      const clients = [await connect(cluster, name)];
      held.set(name, clients);
      await clients[0]?.query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname IS NOT NULL AND pid <> pg_backend_pid()",
      );
      await fill(cluster, name, clients);
    }
    await cluster.node(before.primary).killHost();
    const { name } = await cluster.waitForPrimary(standbys);
    assert.equal((await held.get(name)?.[0]?.query("INSERT INTO kept VALUES (4)"))?.rowCount, 1);
  } finally {
    for (const client of [...held.values()].flat()) await client.end();
  }
});
