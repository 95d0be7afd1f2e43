// Work that never commits, but whose pages reach the primary's files. If a node keeps such a page without its WAL, the
// work takes effect as soon as another primary commits a transaction with the same ID.
import { setTimeout as delay } from "node:timers/promises";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { waitFor } from "../harness/wait.js";
import { ask, names, standbysBehind } from "../support/checks.js";
import { coldTables, createColdTables, expectColdRows } from "./checks/cold-rows.js";
import { databasesOn } from "./equal-tables.js";

const [reservedTable = "", ...sharedTables] = coldTables;
const openMs = 1500;
/** More than the other clients use between two of these transactions. */
const spareIds = 2000;

const changes: ReadonlyArray<(table: string) => string> = [
  (table) => `DELETE FROM ${table}`,
  (table) => `UPDATE ${table} SET value = 1 WHERE id % 10 = 0`,
  (table) => `INSERT INTO ${table} SELECT -id, 1 FROM generate_series(1, 10) id`,
];

export class UncommittedWork {
  transactions = 0;
  readonly #cluster: DemoCluster;
  readonly #tablespace: string | null;
  #highestId = 0n;
  #turn = 0;
  #running: Promise<void> = Promise.resolve();
  #stopper = new AbortController();

  /** @param tablespace without one, only a checkpoint writes the pages */
  constructor(cluster: DemoCluster, tablespace: string | null) {
    this.#cluster = cluster;
    this.#tablespace = tablespace;
  }

  /** Call this once the cluster runs. */
  async prepare(): Promise<void> {
    const { name } = await this.#cluster.waitForPrimary(names(this.#cluster));
    await ask(this.#cluster, name, createColdTables);
    await this.#waitForReplay();
  }

  /**
   * Keeps one transaction after another open on the round's first primary, until its session breaks. It does not follow a
   * failover, because the new primary would log the same pages and so repair them.
   */
  start(primary: string): void {
    this.#stopper = new AbortController();
    const { signal } = this.#stopper;
    const work = async (client: pg.Client) => {
      while (!signal.aborted) {
        await this.#begin(client, sharedTables[this.#turn++ % sharedTables.length] ?? "");
        await delay(openMs, undefined, { signal });
        await client.query("ROLLBACK");
      }
    };
    // The faults may break the session at any time.
    this.#running = this.#inSession(primary, work).catch(() => {});
  }

  /** Idempotent. */
  stop(): Promise<void> {
    this.#stopper.abort();
    return this.#running;
  }

  /** Changes a table that the other transactions leave alone. @returns its file, relative to the data directory */
  writeReservedTable(primary: string): Promise<string> {
    return this.#inSession(primary, async (client) => {
      await this.#begin(client, reservedTable);
      const { rows } = await client.query(`SELECT pg_relation_filepath('${reservedTable}') AS file`);
      return rows[0].file;
    });
  }

  /** Commits the transaction IDs that a failover may have freed, and checks every node. Call this once all nodes stream. */
  async expectUndone(): Promise<void> {
    const cluster = this.#cluster;
    const { name: primary } = await cluster.waitForPrimary(names(cluster));
    // These commits write no rows, so they wait for no disk. The message flushes them.
    const reuse = `DO $$ BEGIN
      WHILE pg_current_xact_id() < '${this.#highestId + BigInt(spareIds)}' LOOP COMMIT; END LOOP;
      PERFORM pg_logical_emit_message(true, 'chaos', '');
    END $$`;
    await ask(cluster, primary, reuse);
    await this.#waitForReplay();
    const nodes = [...names(cluster).filter((name) => name !== primary), primary];
    await expectColdRows(new Map(nodes.map((node) => [node, databasesOn(cluster, node)("postgres")])));
  }

  /** A move to another tablespace writes a table's pages before it copies them, so the size of the cache does not matter. */
  async #begin(client: pg.Client, table: string): Promise<void> {
    const change = changes[this.transactions % changes.length]?.(table);
    // The timeout is below deadlock_timeout, so that this client is the one to fail when an accident locks a catalog.
    await client.query("BEGIN; SET LOCAL lock_timeout = 500");
    const { rows } = await client.query("SELECT pg_current_xact_id()::text AS id");
    if (BigInt(rows[0].id) > this.#highestId) this.#highestId = BigInt(rows[0].id);
    await client.query(`${change}`);
    if (this.#tablespace !== null) {
      await client.query(`SAVEPOINT move; ALTER TABLE ${table} SET TABLESPACE ${this.#tablespace}; ROLLBACK TO move`);
    }
    this.transactions++;
  }

  #inSession<T>(node: string, use: (client: pg.Client) => Promise<T>): Promise<T> {
    return withClient({ ...serverConfig(this.#cluster, this.#cluster.node(node)), query_timeout: 10_000 }, use);
  }

  async #waitForReplay(): Promise<void> {
    await waitFor(
      "every standby to replay the WAL",
      async () => (await standbysBehind(this.#cluster)) || true,
      60_000,
      200,
    );
  }
}
