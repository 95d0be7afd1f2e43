// Superuser sessions over the servers' Unix sockets that stay open until they are closed together.
import pg from "pg";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";

export const tooManyConnections = "53300";

export function hasCode(error: unknown, sqlstate: string): boolean {
  return error instanceof pg.DatabaseError && error.code === sqlstate;
}

export class Sessions {
  readonly #cluster: DemoCluster;
  readonly #applicationName: string;
  readonly #all = new Set<pg.Client>();
  readonly #first = new Map<DemoNode, pg.Client>();
  #isClosed = false;

  constructor(cluster: DemoCluster, applicationName: string) {
    this.#cluster = cluster;
    this.#applicationName = applicationName;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  async open(node: DemoNode, more: { readonly replication?: "true" } = {}): Promise<void> {
    const { socketDirectory, user, password } = this.#cluster;
    const client = new pg.Client({
      host: socketDirectory,
      port: node.port,
      user,
      password,
      database: "postgres",
      application_name: this.#applicationName,
      connectionTimeoutMillis: 10_000,
      query_timeout: 60_000,
      ...more,
    });
    // A crash breaks idle sessions too.
    client.on("error", () => {});
    client.on("end", () => this.#all.delete(client));
    this.#all.add(client);
    await client.connect();
    if (!this.#first.has(node)) this.#first.set(node, client);
  }

  /** Runs a query in the first session opened on the node. */
  async query<T extends pg.QueryResultRow>(node: DemoNode, text: string): Promise<T[]> {
    const client = this.#first.get(node);
    if (client === undefined) throw new Error(`no session is open on node ${node.name}`);
    return (await client.query<T>(text)).rows;
  }

  close(): void {
    this.#isClosed = true;
    for (const client of this.#all) client.connection.stream.destroy();
  }
}
