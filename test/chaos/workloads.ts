// Clients of the bank, of the lists and of schema changes, beside the load of single inserts. Some use the local proxy.
// Their statements are prepared, which spares the servers parsing and planning them each time.
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import pg from "pg";
import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import { ClusterWriter, NotCommitted, withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { expectSameAnswer } from "../support/checks.js";
import type { Acknowledged } from "../support/session-writer.js";
import { accounts, checkBank, opening, type SeenTotal, transferOf } from "./checks/bank.js";
import { checkLists, keys, keysOf, type Reading, Readings } from "./checks/lists.js";
import type { Outcome } from "./promise.js";
import { type Perform, ProxiedWriter } from "./proxied-writer.js";
import { changeSchema } from "./schema-changes.js";

/** Each attempt starts a process on every server. */
const retryMs = 400;
const schemaPauseMs = 250;
const lockTimeoutMs = 800;
const clientsEach = 2;
const idsPerClient = 1_000_000_000;
const tokenQuery = "(pg_replica.lease()).token";
const oldestToken = "0.0";

type Writer = ClusterWriter | ProxiedWriter;

export class Workloads {
  readonly #cluster: DemoCluster;
  readonly #suffix: string;
  readonly #pauseMs: number;
  readonly #tellers: readonly Writer[];
  readonly #appenders: readonly Writer[];
  readonly #proxied: readonly ProxiedWriter[];
  readonly #reader: ClusterWriter;
  readonly #migrator: ClusterWriter;
  readonly #readings = new Readings();
  readonly #seenTotals: SeenTotal[] = [];
  #auditing: Promise<unknown> = Promise.resolve();
  #stopping = false;

  private constructor(cluster: DemoCluster, proxy: pg.ClientConfig, suffix: string, pauseMs: number) {
    this.#pauseMs = pauseMs;
    this.#cluster = cluster;
    this.#suffix = suffix;
    const teller = this.#proxiedClient(proxy, this.#transfer);
    const appender = this.#proxiedClient(proxy, this.#append);
    this.#proxied = [teller, appender];
    this.#tellers = [...this.#clients(clientsEach, this.#transfer), teller];
    this.#appenders = [...this.#clients(clientsEach, this.#append), appender];
    this.#reader = this.#clients(1, this.#read)[0] as ClusterWriter;
    this.#migrator = this.#clients(1, changeSchema, Math.max(schemaPauseMs, 4 * pauseMs))[0] as ClusterWriter;
  }

  /** With tables of their own. */
  static async start(
    cluster: DemoCluster,
    proxy: pg.ClientConfig,
    suffix: string,
    pauseMs: number,
  ): Promise<Workloads> {
    const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
    const workloads = new Workloads(cluster, proxy, suffix, pauseMs);
    await withClient(serverConfig(cluster, primary), (client) =>
      client.query(`
        CREATE TABLE accounts_${suffix} (id int PRIMARY KEY, balance bigint NOT NULL);
        INSERT INTO accounts_${suffix} SELECT id, ${opening} FROM generate_series(0, ${accounts - 1}) AS id;
        CREATE TABLE transfers_${suffix} (id bigint PRIMARY KEY, source int, target int, amount bigint);
        CREATE TABLE lists_${suffix} (key int PRIMARY KEY, items bigint[] NOT NULL DEFAULT '{}');
        INSERT INTO lists_${suffix} SELECT key FROM generate_series(0, ${keys - 1}) AS key`),
    );
    for (const writer of workloads.#writers) writer.start();
    workloads.#auditing = Promise.all(cluster.nodes.map(({ name }) => workloads.#audit(name)));
    return workloads;
  }

  /** Idempotent. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all([this.#auditing, ...this.#writers.map((writer) => writer.stop())]);
  }

  /** Waits until each client of the local proxy has committed a transaction that it sent after `sinceMs`. */
  async waitForProxied(sinceMs: number): Promise<void> {
    for (const writer of this.#proxied) await writer.waitForCommit(sinceMs);
  }

  get proxiedCommits(): number {
    return acknowledgedBy(this.#proxied).length;
  }

  get acknowledged(): Acknowledged[] {
    return [...acknowledgedBy(this.#tellers), ...acknowledgedBy(this.#appenders)];
  }

  get schemaChanges(): number {
    return this.#migrator.acknowledged.length;
  }

  get indeterminate(): number[] {
    return [...this.#tellers, ...this.#appenders].flatMap((writer) => writer.indeterminate);
  }

  /** What clients know of transactions, and which of them are there. */
  async outcomes(): Promise<Outcome[]> {
    const lists = await this.#lists();
    return [
      { ...known(this.#tellers), there: new Set((await this.#transfersMade()).keys()) },
      { ...known(this.#appenders), there: new Set([...lists.values()].flat()) },
    ];
  }

  /**
   * @param mayLose whether the end of what was acknowledged under a token may be gone
   * @returns `excuse` if a client has read something that is gone
   * @throws AssertionError with each violation
   */
  async expectConsistent(mayLose: (token: string) => boolean, excuse: Excuse): Promise<Excuse[]> {
    const balances = await this.#answer<{ id: number; balance: string }>("SELECT id, balance FROM accounts");
    const bank = checkBank(
      this.#seenTotals,
      new Map(balances.map(({ id, balance }) => [id, Number(balance)])),
      await this.#transfersMade(),
    );
    const appended = acknowledgedBy(this.#appenders);
    const [lists, seen] = [await this.#lists(), this.#readings.lists];
    assert.deepEqual([...bank, ...checkLists(lists, appended, seen, mayLose)], []);
    return checkLists(lists, appended, seen, () => false).length === 0 ? [] : [excuse];
  }

  async #transfersMade() {
    const rows = await this.#answer<{ id: string; source: number; target: number; amount: string }>(
      "SELECT id, source, target, amount FROM transfers",
    );
    return new Map(
      rows.map(({ id, source, target, amount }) => [Number(id), { source, target, amount: Number(amount) }]),
    );
  }

  async #lists(): Promise<Map<number, number[]>> {
    const rows = await this.#answer<{ key: number; items: string[] }>("SELECT key, items FROM lists");
    return new Map(rows.map(({ key, items }) => [key, items.map(Number)]));
  }

  #answer<T extends pg.QueryResultRow>(query: string): Promise<T[]> {
    return expectSameAnswer<T>(this.#cluster, `${query}_${this.#suffix} ORDER BY 1`);
  }

  get #writers(): Writer[] {
    return [...this.#tellers, ...this.#appenders, this.#reader, this.#migrator];
  }

  #clients(count: number, perform: Perform, intervalMs = this.#pauseMs): ClusterWriter[] {
    const servers = this.#cluster.nodes.map((node) => ({
      name: node.name,
      // Behind a transaction that waits for a standby nobody waits for ever, or the server runs out of connections.
      config: { ...serverConfig(this.#cluster, node), lock_timeout: lockTimeoutMs },
    }));
    return Array.from(
      { length: count },
      (_, index) =>
        new ClusterWriter({
          table: "",
          servers,
          pauseMs: intervalMs,
          retryMs,
          firstId: (index + 1) * idsPerClient,
          perform,
        }),
    );
  }

  #proxiedClient(proxy: pg.ClientConfig, perform: Perform): ProxiedWriter {
    const pace = { pauseMs: this.#pauseMs, retryMs, firstId: (clientsEach + 1) * idsPerClient };
    return new ProxiedWriter(this.#cluster, { ...proxy, lock_timeout: lockTimeoutMs }, pace, perform);
  }

  readonly #transfer: Perform = (client, id) => {
    const { source, target, amount } = transferOf(id);
    const table = `accounts_${this.#suffix}`;
    const changes = [
      { account: source, by: -amount },
      { account: target, by: amount },
    ];
    return transaction(client, async () => {
      // In the order of the locks.
      for (const { account, by } of changes.sort((a, b) => a.account - b.account)) {
        const text = `UPDATE ${table} SET balance = balance + $1 WHERE id = $2`;
        await client.query({ name: "move", text, values: [by, account] });
      }
      const { rows } = await client.query<{ token: string }>({
        name: "record",
        text: `INSERT INTO transfers_${this.#suffix} VALUES ($1, $2, $3, $4) RETURNING ${tokenQuery}`,
        values: [id, source, target, amount],
      });
      return rows[0]?.token ?? null;
    });
  };

  readonly #append: Perform = async (client, id, server) => {
    const seen: Reading[] = [];
    const token = await transaction(client, async () => {
      for (const key of keysOf(id)) {
        const { rows } = await client.query<{ items: string; token: string }>({
          name: "append",
          text: `UPDATE lists_${this.#suffix} SET items = items || $1::bigint WHERE key = $2 RETURNING items::text, ${tokenQuery}`,
          values: [id, key],
        });
        const [row] = rows;
        if (row !== undefined) seen.push({ server, token: row.token, key, items: row.items });
      }
      return seen[0]?.token ?? null;
    });
    // Only what a commit has confirmed was seen for good.
    for (const reading of seen) this.#readings.add(reading);
    return token;
  };

  /** The session began on a writable primary, so every answer counts, also that of a server without a valid token. */
  readonly #read: Perform = async (client, _id, server) => {
    const { rows } = await client.query<{ key: number; items: string; token: string | null; fenced: boolean }>({
      name: "read",
      text: `SELECT key, items::text, ${tokenQuery}, (pg_replica.lease()).fenced FROM lists_${this.#suffix}`,
    });
    for (const { key, items, token, fenced } of rows) {
      this.#readings.add({ server, token: fenced || token === null ? oldestToken : token, key, items });
    }
    return null;
  };

  /** On every server, standbys too: each snapshot shows whole transfers. */
  async #audit(server: string): Promise<void> {
    const config = { ...serverConfig(this.#cluster, this.#cluster.node(server)), host: this.#cluster.socketDirectory };
    while (!this.#stopping) {
      const client = new pg.Client({ ...config, connectionTimeoutMillis: 2000, query_timeout: 5000 });
      client.on("error", () => {});
      try {
        await client.connect();
        while (!this.#stopping) {
          const { rows } = await client.query<{ total: string }>({
            name: "audit",
            text: `SELECT sum(balance) AS total FROM accounts_${this.#suffix}`,
          });
          const total = rows[0]?.total ?? null;
          // Null: the standby has not replayed so far as to have the accounts.
          if (total !== null) this.#seenTotals.push({ server, total: Number(total) });
          await delay(this.#pauseMs);
        }
      } catch {
        await delay(retryMs);
      } finally {
        (client as unknown as { connection: { stream: { destroy(): void } } }).connection.stream.destroy();
      }
    }
  }
}

/** What breaks before the commit is sent has changed nothing. */
async function transaction(client: pg.Client, body: () => Promise<string | null>): Promise<string | null> {
  let result: string | null;
  try {
    await client.query("BEGIN");
    result = await body();
  } catch (error) {
    throw new NotCommitted("the transaction broke before its commit", { cause: error });
  }
  const { command } = await client.query("COMMIT");
  // A transaction that had failed is rolled back by COMMIT, without an error.
  if (command !== "COMMIT") throw new NotCommitted(`COMMIT answered ${command}`);
  return result;
}

function acknowledgedBy(writers: readonly Writer[]): Acknowledged[] {
  return writers.flatMap((writer) =>
    writer.acknowledged.map(({ returned, ...rest }) => ({ ...rest, token: returned ?? "" })),
  );
}

function known(writers: readonly Writer[]) {
  return {
    acknowledged: acknowledgedBy(writers),
    indeterminate: writers.flatMap((writer) => writer.indeterminate),
  };
}
