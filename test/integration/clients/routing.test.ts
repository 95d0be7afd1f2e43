// Routing clients with HAProxy (a Patroni-style file and a generated one) and PgBouncer.
// @long

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { connect } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";
import { startHaproxy } from "../../support/haproxy.js";
import { startPgbouncer } from "../../support/pgbouncer.js";
import { configure } from "../../support/settings.js";

const patroniFile = fileURLToPath(new URL("../../../../packaging/haproxy/haproxy-patroni.cfg", import.meta.url));
const { scenario } = useCluster();

/** The shipped file, with only its addresses and ports replaced. */
async function patroniStyle(cluster: DemoCluster, write: number, read: number): Promise<string> {
  let text = await readFile(patroniFile, "utf8");
  cluster.nodes.forEach((node, index) => {
    const address = `10.0.0.${index + 1}:5432 maxconn 100 check port 8008`;
    assert(text.includes(address), address);
    text = text.replaceAll(address, `127.0.0.1:${node.port} maxconn 100 check port ${node.httpPort}`);
  });
  return text.replace("127.0.0.1:5000", `127.0.0.1:${write}`).replace("127.0.0.1:5001", `127.0.0.1:${read}`);
}

async function throughPort<T>(cluster: DemoCluster, port: number, use: (client: pg.Client) => Promise<T>): Promise<T> {
  const { user, password } = cluster;
  const client = new pg.Client({
    host: "127.0.0.1",
    port,
    user,
    password,
    database: "postgres",
    connectionTimeoutMillis: 5000,
    query_timeout: 5000,
  });
  // HAProxy ends the sessions of a server that is down. The query reports that by itself.
  client.on("error", () => {});
  await client.connect();
  try {
    return await use(client);
  } finally {
    await client.end();
  }
}

function cancelRequest(client: pg.Client): Buffer {
  const { processID, secretKey } = client as pg.Client & Record<"processID" | "secretKey", number>;
  const request = Buffer.from("0000001004d2162e".padEnd(32, "0"), "hex");
  request.writeInt32BE(processID, 8);
  request.writeInt32BE(secretKey, 12);
  return request;
}

/** Which server a connection through this port leads to, and whether it takes writes. */
async function leadsTo(cluster: DemoCluster, port: number): Promise<string> {
  return throughPort(cluster, port, async (client) => {
    const { rows } = await client.query<{ port: number; mode: string }>(
      "SELECT inet_server_port() AS port, current_setting('transaction_read_only') AS mode",
    );
    const [row] = rows;
    const name = cluster.nodes.find((node) => node.port === row?.port)?.name;
    return `${name} ${row?.mode === "off" ? "writes" : "reads"}`;
  });
}

scenario("config check and explain report no problem on a healthy cluster", async (cluster) => {
  const { primary } = await standing(cluster);
  for (const node of cluster.nodes) {
    const checked = await command(
      cluster,
      "config",
      "check",
      "-D",
      node.pgdata,
      "--bindir",
      cluster.bindir,
      "-f",
      "json",
    );
    const findings = JSON.parse(checked.out) as ReadonlyArray<{ level: string; setting: string }>;
    assert.deepEqual(
      findings.filter(({ level }) => level === "error"),
      [],
      checked.err,
    );
    const explained = await waitFor(`${node.name} to name a successor`, async () => {
      const ran = await pgReplica(cluster, node.name, "explain");
      return /^If the primary fails now: (?!No node).* takes over/m.test(ran.out) ? ran : ran.out + ran.err;
    });
    assert.match(explained.out, new RegExp(`^Now: ${primary} is the primary\\.`), explained.err);
  }
  const broken = await command(cluster, "config", "check", "-D", join(cluster.directory, "nothing"));
  assert.equal(broken.code, 2);
});

scenario("HAProxy routes to the primary and the standbys, before and after a failover", async (cluster) => {
  const before = await standing(cluster);
  const [write = 0, read = 0, printedWrite = 0, printedRead = 0] = await freePorts(4);
  const ports = ["--bind", "127.0.0.1", "--port", String(printedWrite), "--replica-port", String(printedRead)];
  const printed = await pgReplica(cluster, before.primary, "haproxy", ...ports);
  assert.equal(printed.code, 0, printed.err);
  const proxies = [
    await startHaproxy(join(cluster.directory, "patroni.cfg"), await patroniStyle(cluster, write, read)),
    await startHaproxy(join(cluster.directory, "printed.cfg"), printed.out),
  ];
  try {
    const expectLeads = (port: number, wanted: readonly string[]) =>
      waitFor(
        `port ${port} to lead to: ${wanted.join(" or ")}`,
        async () => {
          // HAProxy rotates among the servers that it considers healthy, so one connection could be right by chance.
          for (let check = 0; check < 3; check++) {
            const seen = await leadsTo(cluster, port);
            if (!wanted.includes(seen)) return seen;
          }
          return true;
        },
        30_000,
      );
    const standbys = (primary: string) => names(cluster).filter((name) => name !== primary);
    const reads = (primary: string) => standbys(primary).map((name) => `${name} reads`);
    for (const port of [write, printedWrite]) await expectLeads(port, [`${before.primary} writes`]);
    for (const port of [read, printedRead]) await expectLeads(port, reads(before.primary));
    await ask(cluster, before.primary, "CREATE TABLE routed (id int PRIMARY KEY)");

    await crashWhenReplicated(cluster, before.primary);
    const next = await cluster.waitForPrimary(standbys(before.primary));
    for (const [id, port] of [printedWrite, write].entries()) {
      await expectLeads(port, [`${next.name} writes`]);
      await throughPort(cluster, port, (client) => client.query("INSERT INTO routed VALUES ($1)", [id]));
    }
    await cluster.waitForHealthy();
    const after = await standing(cluster);
    for (const port of [read, printedRead]) await expectLeads(port, reads(after.primary));
    assert.deepEqual(await ask(cluster, after.primary, "SELECT id FROM routed ORDER BY id"), [{ id: 0 }, { id: 1 }]);
  } finally {
    await Promise.all(proxies.map((proxy) => proxy.stop()));
  }
});

for (const agent of ["answers", "is silent"]) {
  scenario(
    `HAProxy sends cancel requests, but no new session, to a fenced primary whose agent ${agent}`,
    async (cluster) => {
      const { primary } = await standing(cluster);
      await configure(cluster, [primary], { "pg_replica.lease_wait": "2s" });
      const [write = 0, read = 0] = await freePorts(2);
      const printed = await pgReplica(cluster, primary, "haproxy", "--port", `${write}`, "--replica-port", `${read}`);
      const proxy = await startHaproxy(join(cluster.directory, "printed.cfg"), printed.out);
      const { user, password } = cluster;
      const config = { host: "127.0.0.1", port: write, user, password, database: "postgres" };
      const paused = cluster.nodes.filter(({ name }) => name !== primary || agent === "is silent");
      try {
        const leads = (port: number, wanted: string) => async () => (await leadsTo(cluster, port)) === wanted;
        await waitFor("HAProxy to find the primary", leads(write, `${primary} writes`), 30_000);
        // The fence leaves a superuser's psql alone.
        const operator = new pg.Client({ ...config, application_name: "psql" }).on("error", () => {});
        await operator.connect();
        const canceled = assert.rejects(operator.query("SELECT pg_sleep(600)"), { code: "57014" });
        for (const node of paused) node.pauseAgent();
        await waitFor("the primary to be fenced", leads(cluster.node(primary).port, `${primary} reads`), 30_000);
        const waiting = withClient({ ...config, connectionTimeoutMillis: 60_000 }, (client) =>
          client.query("SHOW transaction_read_only"),
        );
        await Promise.race([waiting.then(() => assert.fail("a session has reached the fenced server")), sleep(2000)]);
        connect(write, "127.0.0.1")
          .on("error", () => {})
          .write(cancelRequest(operator));
        await canceled;
        await operator.end();
        for (const node of paused) node.resumeAgent();
        assert.deepEqual((await waiting).rows, [{ transaction_read_only: "off" }]);
      } finally {
        for (const node of paused) node.resumeAgent();
        await proxy.stop();
      }
      await configure(cluster, [primary], { "pg_replica.lease_wait": "10s" });
    },
  );
}

scenario("PgBouncer behind HAProxy follows a failover and a switchover without reconfiguration", async (cluster) => {
  const { primary } = await standing(cluster);
  const [write = 0, read = 0, pooled = 0] = await freePorts(3);
  const ports = ["--bind", "127.0.0.1", "--port", String(write), "--replica-port", String(read)];
  const printed = await pgReplica(cluster, primary, "haproxy", ...ports);
  const proxy = await startHaproxy(join(cluster.directory, "pooled.cfg"), printed.out);
  const pooler = await startPgbouncer(cluster, pooled, write);
  const expectWrites = (name: string, id: number) =>
    waitFor(
      `pgbouncer to lead to ${name}`,
      async () => {
        const seen = await leadsTo(cluster, pooled);
        if (seen !== `${name} writes`) return seen;
        await throughPort(cluster, pooled, (client) => client.query("INSERT INTO pooled VALUES ($1)", [id]));
        return true;
      },
      60_000,
    );
  try {
    await ask(cluster, primary, "CREATE TABLE pooled (id int)");
    await expectWrites(primary, 1);
    await crashWhenReplicated(cluster, primary);
    const next = await cluster.waitForPrimary(names(cluster).filter((name) => name !== primary));
    await expectWrites(next.name, 2);
    // A switchover leaves its sessions to a server that has become a standby.
    await cluster.waitForHealthy();
    const switched = await pgReplica(cluster, next.name, "switchover", "--candidate", primary, "--yes");
    assert.equal(switched.code, 0, switched.err);
    await expectWrites(primary, 3);
    await cluster.waitForHealthy();
    const rows = await ask<{ id: number }>(cluster, primary, "SELECT DISTINCT id FROM pooled ORDER BY id");
    assert.deepEqual(rows, [{ id: 1 }, { id: 2 }, { id: 3 }]);
  } finally {
    await pooler.stop();
    await proxy.stop();
  }
});
