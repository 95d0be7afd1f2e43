/** One data directory, started with pg_replica (server, agent, lease) or without it (the server alone). */

import { rmSync } from "node:fs";
import { join } from "node:path";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { StockServer } from "../lib/stock-server.js";
import { makeTables, serverSettings } from "./pgbench.js";
import type { Side } from "./turns.js";

export type Variant = "stock" | "managed";

export interface OverheadServerOptions {
  readonly directory: string;
  readonly bindir: string;
  readonly scale: number;
  readonly fsync: "on" | "off";
}

export class OverheadServer {
  readonly #options: OverheadServerOptions;
  readonly #cluster: DemoCluster;
  readonly #node: DemoNode;
  /** The server without pg_replica. */
  readonly #stock: StockServer;
  #variant: Variant | null = null;

  private constructor(options: OverheadServerOptions, cluster: DemoCluster) {
    this.#options = options;
    this.#cluster = cluster;
    this.#node = cluster.node("a");
    this.#stock = new StockServer({ name: "a", directory: cluster.directory, port: this.#node.port }, options.bindir);
  }

  /** Creates nothing until `prepare()`. */
  static async create(options: OverheadServerOptions): Promise<OverheadServer> {
    const { directory, bindir, fsync } = options;
    const settings = serverSettings(fsync);
    return new OverheadServer(options, await createCluster({ directory, bindir, names: ["a"], settings }));
  }

  /** Creates the node and pgbench's tables, and leaves the server stopped. */
  async prepare(): Promise<void> {
    await this.#cluster.start();
    this.#variant = "managed";
    await makeTables(this.#cluster, this.#node.port, this.#options.scale);
    await this.stop();
  }

  async start(variant: Variant): Promise<Side> {
    this.#variant = variant;
    await (variant === "stock" ? this.#startStock() : this.#startManaged());
    await this.#expectLibraries(variant);
    await this.#query("CHECKPOINT");
    const primary = { pgdata: this.#node.pgdata, postmaster: this.#postmaster };
    return { cluster: this.#cluster, port: this.#node.port, primary, standbys: [] };
  }

  async stop(): Promise<void> {
    if (this.#variant === "stock") await this.#stock.stop();
    else await this.#node.stopService();
    // An agent outlives its server until the next agent replaces it, and the stock server starts none.
    await this.#node.killHost();
    this.#variant = null;
  }

  async destroy(): Promise<void> {
    if (this.#variant === "stock") await this.#stock.destroy();
    await this.#cluster.destroy();
  }

  get #postmaster(): number {
    const pid = this.#node.postmasterPid();
    if (pid === null) throw new Error(`the server has exited: see ${this.#node.logFile}`);
    return pid;
  }

  /** Verify which variant is running, because comparing a server with itself would give a perfect result. */
  async #expectLibraries(variant: Variant): Promise<void> {
    const rows = await this.#query("SELECT current_setting('shared_preload_libraries') AS libraries");
    const libraries = (rows as readonly { readonly libraries: string }[])[0]?.libraries;
    const wanted = variant === "stock" ? "" : "pg_replica";
    if (libraries !== wanted) throw new Error(`the ${variant} server has loaded "${libraries}", not "${wanted}"`);
  }

  async #startManaged(): Promise<void> {
    this.#node.startHost();
    await this.#cluster.waitForPrimary([this.#node.name]);
  }

  async #startStock(): Promise<void> {
    // A node's data directory always starts as a standby, even without the library.
    rmSync(join(this.#node.pgdata, "standby.signal"), { force: true });
    await this.#stock.launch({ shared_preload_libraries: "" });
  }

  async #query(sql: string): Promise<readonly unknown[]> {
    return withClient(serverConfig(this.#cluster, this.#node), async (client) => (await client.query(sql)).rows);
  }
}
