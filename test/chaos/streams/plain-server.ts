// A PostgreSQL server without pg_replica, outside the cluster. It uses the cluster's programs and password.

import { basename, dirname, join } from "node:path";
import type pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runTool } from "../../harness/installation.js";
import { findPlace, type Place, Server, type Settings } from "../../harness/server.js";
import { Hopeless, waitFor } from "../../harness/wait.js";

/** Runs a program of the cluster's installation, which --bindir selects. */
export function runClusterTool(cluster: DemoCluster, name: string, args: readonly string[]): Promise<string> {
  return runTool(join(cluster.bindir, name), args, { PGPASSFILE: cluster.passfile });
}

export class PlainServer extends Server {
  private constructor(
    place: Place,
    private readonly cluster: DemoCluster,
    readonly address: string,
  ) {
    super(place);
    this.program = join(cluster.bindir, "postgres");
  }

  /** Replaces the configuration in `pgdata`, and does not start the server. */
  static async adopt(cluster: DemoCluster, pgdata: string, address: string, settings: Settings): Promise<PlainServer> {
    const place = await findPlace({ name: basename(pgdata), directory: dirname(pgdata) });
    const server = new PlainServer(place, cluster, address);
    for (const name of ["postgresql.conf", "postgresql.auto.conf"]) server.write(name, "");
    server.write("pg_hba.conf", "host all all samenet scram-sha-256\n");
    server.configure({ port: String(place.port), listen_addresses: address, unix_socket_directories: "" });
    server.configure({ fsync: "off", shared_buffers: "16MB", ...settings });
    return server;
  }

  override get config(): pg.ClientConfig {
    const { user, password } = this.cluster;
    return { host: this.address, port: this.port, user, password, database: "postgres" };
  }

  override get dsn(): string {
    const { user, passfile } = this.cluster;
    return `host=${this.address} port=${this.port} user=${user} dbname=postgres passfile=${passfile} connect_timeout=2`;
  }

  /** Unlike `query`, this has a timeout. */
  readonly ask = <T extends pg.QueryResultRow>(text: string): Promise<T[]> =>
    withClient(this.config, async (client) => (await client.query<T>(text)).rows);

  /** Unlike `start`, this also waits for the end of archive recovery. */
  async startAndRecover(timeoutMs: number): Promise<void> {
    await this.tryStart();
    const isReady = () => {
      if (this.log().includes("ready to accept connections")) return true;
      if (this.isRunning()) return false;
      throw new Hopeless(/(FATAL|PANIC): .*/.exec(this.log())?.[0] ?? `it exited; see ${this.logFile}`);
    };
    await waitFor(`server ${this.name} to accept connections`, isReady, timeoutMs);
  }
}
