// A client that copies, moves and drops databases, and writes to the template and the copies in between. PostgreSQL replays
// a copy of files from the files that it finds, so the result is wrong if those have changed since.
import type pg from "pg";
import type { Random } from "../../simulation/engine/random.js";
import { ClusterWriter, withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { dataMajor } from "../../src/postgres/formats/versions.js";
import { waitFor } from "../harness/wait.js";
import { ask, names } from "../support/checks.js";

const template = "original";
export const copies = ["copy_1", "copy_2"];
export const tablespace = "elsewhere";
/** They fill dozens of pages, so that most pages of a copy are never written again. */
const rows = 1000;
const pauseMs = 600;
const writesPerChange = 3;
const timeoutMs = 5000;

export type DatabaseChange = "fileCopy" | "walCopy" | "move" | "drop";

interface Database {
  readonly name: string;
  /** An interrupted DROP DATABASE has left it. */
  readonly isInvalid: boolean;
  readonly isMoved: boolean;
}

const databasesSql = `
SELECT datname AS name, datconnlimit = -2 AS "isInvalid", spcname <> 'pg_default' AS "isMoved"
  FROM pg_database JOIN pg_tablespace t ON t.oid = dattablespace WHERE datname ~ '^(${template}|copy_)' ORDER BY 1`;

export class DatabaseChanges {
  readonly done: Record<DatabaseChange, number> = { fileCopy: 0, walCopy: 0, move: 0, drop: 0 };
  readonly #cluster: DemoCluster;
  readonly #location: string | null;
  readonly #random: Random;
  #writer!: ClusterWriter;
  #hasStrategies = false;
  #copiesFiles = false;
  #onlyWrites = false;
  #rounds = 0;
  #startedMs = 0;

  /** @param location a directory that each node has for itself; without one, no database is moved */
  constructor(cluster: DemoCluster, location: string | null, random: Random) {
    this.#cluster = cluster;
    this.#location = location;
    this.#random = random;
  }

  /** Call this once the cluster runs. */
  async prepare(): Promise<void> {
    const cluster = this.#cluster;
    const { name, pgdata } = await cluster.waitForPrimary(names(cluster));
    this.#hasStrategies = (dataMajor(pgdata) ?? 0) >= 15;
    if (this.#location !== null)
      await ask(cluster, name, `CREATE TABLESPACE ${tablespace} LOCATION '${this.#location}'`);
    await ask(cluster, name, `CREATE DATABASE ${template}`);
    const create = `CREATE TABLE items (id int PRIMARY KEY, value int, padding text);
      INSERT INTO items SELECT i, 0, repeat(md5(i::text), 8) FROM generate_series(1, ${rows}) i`;
    await ask(cluster, name, create, { database: template });
    await ask(cluster, name, `CREATE DATABASE ${copies[0]} TEMPLATE ${template}`);
    this.#writer = new ClusterWriter({
      table: "",
      servers: cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) })),
      pauseMs,
      retryMs: pauseMs,
      attemptTimeoutMs: timeoutMs,
      perform: (client, id, server) => this.#step(client, id, server).then(() => null),
    });
  }

  /**
   * A copy of files turns a rewind into a re-clone, so only every second round has any.
   * @param onlyWrites for a network that would take minutes to carry a database, files that pg_basebackup cannot read, or a
   *   round that must decide itself when there is a checkpoint
   */
  start(onlyWrites = false): void {
    this.#onlyWrites = onlyWrites;
    this.#copiesFiles = this.#rounds++ % 2 === 0;
    this.#startedMs = performance.now();
    this.#writer.start();
  }

  /** The writer ignores errors, so a load that always fails would otherwise go unnoticed. */
  async waitForProgress(): Promise<void> {
    const hasWritten = () => (this.#writer.last?.sentMs ?? 0) > this.#startedMs || this.#writer.describe();
    await waitFor("a change of the databases", hasWritten);
  }

  /** Idempotent. */
  stop(): Promise<void> {
    return this.#writer.stop();
  }

  async #step(client: pg.Client, id: number, server: string): Promise<void> {
    const databases = (await client.query<Database>(databasesSql)).rows;
    if (this.#onlyWrites || id % (writesPerChange + 1) !== 0) return this.#write(server, databases, id);
    const name = this.#random.pick(copies);
    const existing = databases.find((database) => database.name === name);
    const possible = this.#possibleChanges(existing);
    if (possible.length === 0) return;
    const change = this.#random.pick(possible);
    const create = `CREATE DATABASE ${name} TEMPLATE ${template}`;
    const statements: Record<DatabaseChange, string> = {
      fileCopy: this.#hasStrategies ? `${create} STRATEGY file_copy` : create,
      walCopy: `${create} STRATEGY wal_log`,
      move: `ALTER DATABASE ${name} SET TABLESPACE ${existing?.isMoved ? "pg_default" : tablespace}`,
      drop: `DROP DATABASE ${name}`,
    };
    await client.query(statements[change]);
    this.done[change]++;
  }

  #possibleChanges(existing: Database | undefined): DatabaseChange[] {
    if (existing === undefined) {
      if (this.#copiesFiles) return ["fileCopy"];
      return this.#hasStrategies ? ["walCopy"] : [];
    }
    const canMove = this.#copiesFiles && this.#location !== null && !existing.isInvalid;
    return canMove ? ["move", "drop"] : ["drop"];
  }

  /** In a session of its own, because a database in use can be neither copied nor moved. */
  async #write(server: string, databases: readonly Database[], id: number): Promise<void> {
    const valid = databases.filter(({ isInvalid }) => !isInvalid).map(({ name }) => name);
    const database = this.#random.pick([template, ...valid]);
    const config = { ...serverConfig(this.#cluster, this.#cluster.node(server)), database, query_timeout: timeoutMs };
    const update = `UPDATE items SET value = ${id} WHERE id = ${this.#random.integer(1, rows)}`;
    await withClient(config, (client) => client.query(update));
  }
}
