/**
 * One session on each node, which reconnects at once, as a pool does. After a rewind or re-clone, it is therefore older than
 * the node's copies of the slots. Its first reads after a promotion prune whatever it considers dead.
 */
import { setTimeout as delay } from "node:timers/promises";
import pg from "pg";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";

const reconnectMs = 40;
const pollMs = 200;

export class Readers {
  /** The tables to read. */
  tables: readonly string[] = [];
  readonly #cluster: DemoCluster;
  readonly #running: Promise<unknown>;
  #isStopped = false;

  constructor(cluster: DemoCluster) {
    this.#cluster = cluster;
    this.#running = Promise.all(cluster.nodes.map((node) => this.#run(node)));
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  async #run(node: DemoNode): Promise<void> {
    const config = { ...serverConfig(this.#cluster, node), host: this.#cluster.socketDirectory };
    while (!this.#isStopped) {
      const client = new pg.Client({ ...config, connectionTimeoutMillis: 5000, query_timeout: 20_000 });
      client.on("error", () => {});
      // The server can refuse or end the session at any time.
      await this.#session(client).catch(() => delay(reconnectMs));
      client.connection.stream.destroy();
    }
  }

  async #session(client: pg.Client): Promise<void> {
    await client.connect();
    const read = async (tables: readonly string[]) => {
      for (const table of tables) await client.query(`TABLE ${table}`);
    };
    await read(this.tables.slice(0, 1));
    let wasStandby = false;
    while (!this.#isStopped) {
      const isStandby: boolean = (await client.query("SELECT pg_is_in_recovery() AS yes")).rows[0].yes;
      if (wasStandby && !isStandby) await read(this.tables);
      wasStandby = isStandby;
      await delay(pollMs);
    }
  }
}
