// What an application sees through its proxy in quorum mode, and the manual's recipes across a failover.
// @long
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { describeError } from "../../../src/control/errors.js";
import { writableForMs } from "../../../src/features/proxy/state/route.js";
import { TestPooler } from "../../clients/pooler.js";
import { useLabCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { type Dial, outside } from "../../lab/network.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { sessionEnded } from "../../support/expected-errors.js";
import { freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";

/** The SQL examples under a heading of the clients page. */
function recipe(heading: string): string[] {
  const sections = readFileSync("docs/setup/clients.md", "utf8").split(/^##+ /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(heading);
  return [...section.matchAll(/^```sql\n(.*?)\n```/gms)].map(([, sql = ""]) => sql);
}

/** Opens one session after the other, as a busy application does, and records what each was told. */
class Visitor {
  /** The values of transaction_read_only, and the errors. */
  readonly seen: string[] = [];
  readonly #open = new Set<pg.Client>();
  readonly #timer: NodeJS.Timeout;

  constructor(config: pg.ClientConfig) {
    this.#timer = setInterval(() => void this.#visit(config), 500);
  }

  async #visit(config: pg.ClientConfig): Promise<void> {
    const client = new pg.Client(config).on("error", () => {});
    this.#open.add(client);
    try {
      await client.connect();
      this.seen.push((await client.query("SHOW transaction_read_only")).rows[0].transaction_read_only);
    } catch (error) {
      this.seen.push(describeError(error));
    }
    client.connection.stream.destroy();
    this.#open.delete(client);
  }

  async waitForPrimary(): Promise<void> {
    const from = this.seen.length;
    await waitFor("a session on a writable server", () => this.seen.includes("off", from), 60_000);
  }

  stop(): void {
    clearInterval(this.#timer);
    for (const client of this.#open) client.connection.stream.destroy();
  }
}

inLab("applications in quorum mode", () => {
  let proxy: TestPooler | undefined;
  const cleanups: Array<() => unknown> = [];
  after(async () => {
    for (const cleanup of cleanups) cleanup();
    await proxy?.stop();
  });
  const settings = { "pg_replica.synchronous": "quorum", max_prepared_transactions: "2" };
  const { scenario, network } = useLabCluster({ failoverTimeoutMs: 3000, settings });

  async function addresses(cluster: DemoCluster) {
    await waitForQuorumSet(cluster, 1, 2);
    proxy ??= await TestPooler.startProxies(cluster, "--user", cluster.user);
    await proxy.ensureRunning();
    return { primary: proxy.through(proxy.primaryPort), pooled: proxy.config, read: proxy.through(proxy.readPort) };
  }

  async function session(config: pg.ClientConfig): Promise<pg.Client> {
    const client = new pg.Client(config).on("error", () => {});
    cleanups.push(() => client.connection.stream.destroy());
    await client.connect();
    return client;
  }

  function visit(...configs: pg.ClientConfig[]): Visitor[] {
    const visitors = configs.map((config) => new Visitor(config));
    cleanups.push(...visitors.map((visitor) => () => visitor.stop()));
    return visitors;
  }

  async function expectNoFencedSession(visitors: readonly Visitor[]): Promise<void> {
    for (const visitor of visitors) await visitor.waitForPrimary();
    for (const visitor of visitors) visitor.stop();
    assert.deepEqual(
      visitors.map(({ seen }) => seen.includes("on")),
      [false, false],
    );
  }

  scenario("without a majority, only the read address leads to the fenced server", async (cluster) => {
    const { primary, pooled, read } = await addresses(cluster);
    const before = await standing(cluster);
    const visitors = visit(primary, pooled);
    const standbys = names(cluster).filter((name) => name !== before.primary);
    const heal = await network().cut(standbys.flatMap((name) => isolation(name, [...names(cluster), outside])));
    const isFenced = () =>
      withClient(
        read,
        async (client) =>
          (await client.query("SHOW transaction_read_only")).rows[0].transaction_read_only === "on" &&
          (await client.query("SELECT WHERE NOT pg_is_in_recovery()")).rowCount === 1,
      );
    // The read address opens at the moment at which asynchronous mode would open the other two.
    await waitFor("the read address to lead to the fenced server", isFenced, 90_000);
    await sleep(2000);
    await heal();
    await expectNoFencedSession(visitors);
  });

  scenario("a proxy that reaches no agent uses the primary while it is writable, and no longer", async (cluster) => {
    const { primary, pooled } = await addresses(cluster);
    const before = await standing(cluster);
    const visitors = visit(primary, pooled);
    const unblock = await network().block(cluster.nodes.map(({ name, httpPort }): Dial => [outside, name, httpPort]));
    await sleep(writableForMs + 1000);
    for (const visitor of visitors) await visitor.waitForPrimary();
    assert.deepEqual(new Set(visitors.flatMap(({ seen }) => seen)), new Set(["off"]));

    let hasEnded = false;
    (await session(primary)).on("end", () => {
      hasEnded = true;
    });
    const heal = await network().cut(isolation(before.primary, names(cluster)));
    await waitFor("the fence to end an idle session", () => hasEnded, 60_000);
    await sleep(2000);
    await Promise.all([heal(), unblock()]);
    await expectNoFencedSession(visitors);
  });

  scenario("a restart in place shows no commit that the standbys lack", async (cluster) => {
    const { primary, pooled } = await addresses(cluster);
    const before = await standing(cluster);
    const standbys = names(cluster).filter((name) => name !== before.primary);
    // Otherwise the primary would soon stop waiting for its frozen standbys.
    assert.equal((await pgReplica(cluster, before.primary, "config", "set", "quorum.strict=on", "--yes")).code, 0);
    const writer = await session(primary);
    await writer.query("CREATE TABLE orders (state text)");
    const visitors = visit(primary, pooled);
    const receivers = await freezeReceivers(cluster, standbys);
    const finds = (sql: string) => async () => (await ask(cluster, before.primary, sql)).length > 0;
    const failure = assert.rejects(writer.query("INSERT INTO orders VALUES ('paid')"), sessionEnded);
    await waitFor("the commit to wait", finds("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"));
    const restart = pgReplica(
      cluster,
      before.primary,
      "restart",
      before.primary,
      "--in-place",
      "--yes",
      "--drain-timeout",
      "1",
      "--force",
    );
    let isAnswered = false;
    let reading: Promise<pg.QueryResult>;
    try {
      await failure;
      reading = session(primary)
        .then((client) => client.query("TABLE orders"))
        .finally(() => {
          isAnswered = true;
        });
      // The shutdown has ended the commit's wait, so the restarted server has the row.
      await waitFor("the server to be back", finds("SELECT FROM orders WHERE NOT pg_is_in_recovery()"), 60_000);
      await sleep(2000);
      assert.equal(isAnswered, false);
    } finally {
      receivers.end();
    }
    assert.deepEqual((await reading).rows, [{ state: "paid" }]);
    assert.equal((await restart).code, 0);
    await expectNoFencedSession(visitors);
  });

  scenario("the recipes of the clients page are right after a failover", async (cluster) => {
    const [pay = ""] = recipe("An interrupted commit");
    const [confirm = ""] = recipe("An interrupted COMMIT PREPARED");
    const [lock = "", guard = ""] = recipe("Advisory locks");
    const { primary } = await addresses(cluster);
    const before = await standing(cluster);
    const standbys = names(cluster).filter((name) => name !== before.primary);
    // Otherwise the primary would soon stop waiting for its frozen standbys.
    assert.equal((await pgReplica(cluster, before.primary, "config", "set", "quorum.strict=on", "--yes")).code, 0);
    const takeLock = async (client: pg.Client) => ((await client.query(lock)) as unknown as pg.QueryResult[])[1]?.rows;
    const worker = await session(primary);
    await worker.query(`CREATE TABLE payments (id text PRIMARY KEY, amount int); CREATE TABLE invoices (number serial);
      CREATE TABLE jobs (name text, holder int); INSERT INTO jobs VALUES ('billing', 6)`);
    assert.deepEqual(await takeLock(worker), [{ holder: 7 }]);
    assert.equal((await worker.query(guard)).rowCount, 1);
    const nextInvoice = "INSERT INTO invoices DEFAULT VALUES RETURNING number";
    const [invoice] = (await worker.query(nextInvoice)).rows;
    await worker.query("BEGIN; INSERT INTO payments VALUES ('two-phase', 1); PREPARE TRANSACTION 'p'");

    /** Returns once the statement waits. Its connection is then expected to close. */
    const begin = async (client: pg.Client, sql: string, event = "SyncRep") => {
      const [{ pid }] = (await client.query("SELECT pg_backend_pid() AS pid")).rows;
      const failure = assert.rejects(client.query(sql), /terminated unexpectedly|ECONNRESET/);
      const backend = `FROM pg_stat_activity WHERE pid = ${pid} AND wait_event = '${event}'`;
      await waitFor(`${sql} to wait`, async () => (await ask(cluster, before.primary, `SELECT ${backend}`)).length > 0);
      const terminate = () =>
        Promise.all([ask(cluster, before.primary, `SELECT pg_terminate_backend(${pid})`), failure]);
      return { failure, terminate };
    };
    const [payer, manager] = [await session(primary), await session(primary)];
    const receivers = await freezeReceivers(cluster, standbys);
    try {
      await (await begin(await session(primary), pay)).terminate();
      await (await begin(await session(primary), "COMMIT PREPARED 'p'")).terminate();
      // Both are still waiting on this server, and neither recipe says that they are done.
      await assert.rejects(manager.query("COMMIT PREPARED 'p'"), { code: "55000" });
      const checks = [await begin(payer, pay, "transactionid"), await begin(manager, confirm)];
      await cluster.node(before.primary).killHost();
      for (const { failure } of checks) await failure;
    } finally {
      receivers.end();
    }

    await cluster.waitForPrimary(standbys);
    const client = await session(primary);
    assert.equal((await client.query(pay)).rowCount, 1, "the payment was lost, and is made again");
    assert.equal((await client.query(pay)).rowCount, 0, "a further attempt finds it");
    await client.query("COMMIT PREPARED 'p'");
    await assert.rejects(client.query("COMMIT PREPARED 'p'"), { code: "42704" });
    await client.query(confirm);
    assert.deepEqual(await takeLock(client), [{ holder: 8 }]);
    assert.equal((await (await session(primary)).query(guard)).rowCount, 0, "the former holder is stopped");
    await assert.rejects(worker.query("DELETE FROM payments"), /not queryable|terminated unexpectedly/);
    assert((await client.query(nextInvoice)).rows[0].number > invoice.number, "a committed number is not issued again");
    cluster.node(before.primary).startHost();
  });
});
