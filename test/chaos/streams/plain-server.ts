// A PostgreSQL server without pg_replica, outside the cluster.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { type DemoCluster, serverAccount } from "../../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { waitFor } from "../../harness/wait.js";

const asServer = (cluster: DemoCluster) => ({
  cwd: cluster.directory,
  env: { PATH: process.env.PATH, PGPASSFILE: cluster.passfile },
  ...serverAccount(),
});

/** Runs one of PostgreSQL's programs as the servers' user. */
export async function runTool(cluster: DemoCluster, name: string, args: readonly string[]): Promise<void> {
  await promisify(execFile)(join(cluster.bindir, name), args, { ...asServer(cluster), timeout: 300_000 });
}

export class PlainServer {
  private constructor(
    private readonly cluster: DemoCluster,
    private readonly postmaster: ChildProcess,
    readonly address: string,
    readonly port: number,
    readonly logFile: string,
  ) {}

  /** Replaces the configuration in `pgdata`. The superuser must have the cluster's password. */
  static async start(
    cluster: DemoCluster,
    pgdata: string,
    address: string,
    settings: Readonly<Record<string, string>>,
  ): Promise<PlainServer> {
    const [port = 0] = await freePorts(1);
    const all = { port, listen_addresses: address, unix_socket_directories: "", shared_buffers: "16MB", ...settings };
    const lines = Object.entries({ fsync: "off", ...all }).map(([name, value]) => `${name} = '${value}'\n`);
    writeFileSync(join(pgdata, "postgresql.conf"), lines.join(""));
    writeFileSync(join(pgdata, "postgresql.auto.conf"), "");
    writeFileSync(join(pgdata, "pg_hba.conf"), "host all all samenet scram-sha-256\n");
    const logFile = `${pgdata}.log`;
    const log = openSync(logFile, "a");
    const postmaster = spawn(join(cluster.bindir, "postgres"), ["-D", pgdata], {
      ...asServer(cluster),
      stdio: ["ignore", log, log],
    });
    closeSync(log);
    return new PlainServer(cluster, postmaster, address, port, logFile);
  }

  get config(): pg.ClientConfig {
    const { user, password } = this.cluster;
    return { host: this.address, port: this.port, user, password, database: "postgres" };
  }

  get connectionString(): string {
    const { user, passfile } = this.cluster;
    return `host=${this.address} port=${this.port} user=${user} dbname=postgres passfile=${passfile} connect_timeout=2`;
  }

  readonly ask = <T extends pg.QueryResultRow>(text: string): Promise<T[]> =>
    withClient(this.config, async (client) => (await client.query<T>(text)).rows);

  /** @throws Error with the cause if the server exits first */
  async waitUntilReady(deadlineMs: number): Promise<void> {
    const isSettled = () => this.#hasExited || this.#log.includes("ready to accept connections");
    await waitFor(`the server of ${this.logFile} to accept connections`, isSettled, deadlineMs);
    if (this.#hasExited) throw new Error(/(FATAL|PANIC): .*/.exec(this.#log)?.[0] ?? `see ${this.logFile}`);
  }

  async stop(): Promise<void> {
    if (this.postmaster.kill("SIGQUIT")) await once(this.postmaster, "exit");
  }

  get #hasExited(): boolean {
    return this.postmaster.exitCode !== null || this.postmaster.signalCode !== null;
  }

  get #log(): string {
    return readFileSync(this.logFile, "utf8");
  }
}
