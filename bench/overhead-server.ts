/** One data directory, started with pg_replica (server, agent, lease) or without it (the server alone). */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { closeSync, openSync, rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { withClient } from "../src/cli/cluster-writer.js";
import { createDemoCluster, type DemoCluster, type DemoNode, serverAccount } from "../src/cli/demo-cluster.js";
import { serverConfig } from "../src/cli/demo-failover.js";
import { type Kind, readOutput, type Slice } from "./overhead-result.js";
import { hasSessions, serverCpuMs } from "./processes.js";

export type Variant = "stock" | "managed";

export interface OverheadServerOptions {
  readonly directory: string;
  readonly bindir: string;
  readonly clients: number;
  readonly scale: number;
  readonly fsync: "on" | "off";
}

const deadlineMs = 60_000;

export class OverheadServer {
  readonly #options: OverheadServerOptions;
  readonly #cluster: DemoCluster;
  readonly #node: DemoNode;
  /** The server without pg_replica. */
  #stock: ChildProcess | null = null;
  #variant: Variant | null = null;

  private constructor(options: OverheadServerOptions, cluster: DemoCluster) {
    this.#options = options;
    this.#cluster = cluster;
    this.#node = cluster.node("a");
  }

  /** Nothing is made before `prepare()`. */
  static async create(options: OverheadServerOptions): Promise<OverheadServer> {
    const { directory, bindir, fsync } = options;
    const settings = {
      shared_buffers: "512MB",
      fsync,
      // Nothing but the benchmark's own work may happen during a run.
      autovacuum: "off",
      max_wal_size: "8GB",
      checkpoint_timeout: "1h",
      // A promotion leaves no WAL files to use again; the server without one must not profit from those that it has.
      wal_recycle: "off",
      wal_init_zero: "off",
    };
    return new OverheadServer(options, await createDemoCluster({ directory, bindir, names: ["a"], settings }));
  }

  /** Makes the node and pgbench's tables, and leaves it stopped. */
  async prepare(): Promise<void> {
    await this.#cluster.start();
    this.#variant = "managed";
    await this.#pgbench(["-i", "-q", "-s", String(this.#options.scale)]);
    await this.stop();
  }

  async start(variant: Variant): Promise<void> {
    await (variant === "stock" ? this.#startStock() : this.#startManaged());
    this.#variant = variant;
    await this.#expectLibraries(variant);
    await this.#query("CHECKPOINT");
  }

  /** One run of pgbench. */
  async run(kind: Kind, seconds: number): Promise<Slice> {
    if (this.#variant === "managed") await this.#waitUntilWritable();
    const cpuBefore = this.#cpuMs();
    const clients = String(this.#options.clients);
    const args = ["-n", "-M", "prepared", "-c", clients, "-j", clients, "-T", String(seconds)];
    const { perSecond, transactions } = readOutput(await this.#pgbench(kind === "select" ? ["-S", ...args] : args));
    // Clients come by TCP, the agent by the server's socket. The processor time of a backend is its postmaster's to tell once it
    // has ended.
    await this.#cluster.waitFor(
      "the backends of pgbench to end",
      () => !hasSessions(this.#node.pgdata, this.#postmaster, ` ${this.#node.address}(`),
      deadlineMs,
    );
    return { perSecond, cpuMicros: ((this.#cpuMs() - cpuBefore) * 1000) / transactions };
  }

  /** While another server is measured. Alone its agent loses no election meanwhile; its lease is renewed afterwards. */
  pause(): void {
    if (this.#variant === "managed") this.#node.pauseAgent();
  }

  resume(): void {
    if (this.#variant === "managed") this.#node.resumeAgent();
  }

  async stop(): Promise<void> {
    if (this.#variant === "stock") await this.#stopStock();
    else await this.#node.stopHost();
    // An agent outlives its server until the next agent comes, and none comes with the stock server.
    await this.#node.killHost();
    this.#variant = null;
  }

  async destroy(): Promise<void> {
    await this.#stopStock();
    await this.#cluster.destroy();
  }

  get #postmaster(): number {
    const pid = this.#node.postmasterPid();
    if (pid === null) throw new Error(`the server has ended: see ${this.#node.logFile}`);
    return pid;
  }

  #cpuMs(): number {
    return serverCpuMs(this.#node.pgdata, this.#postmaster);
  }

  /** That it is what it is called: a measurement of the wrong thing would look perfect. */
  async #expectLibraries(variant: Variant): Promise<void> {
    const rows = await this.#query("SELECT current_setting('shared_preload_libraries') AS libraries");
    const libraries = (rows as readonly { readonly libraries: string }[])[0]?.libraries;
    const wanted = variant === "stock" ? "" : "pg_replica";
    if (libraries !== wanted) throw new Error(`the ${variant} server has loaded "${libraries}", not "${wanted}"`);
  }

  async #waitUntilWritable(): Promise<void> {
    await this.#cluster.waitForPrimary([this.#node.name]);
  }

  async #startManaged(): Promise<void> {
    this.#node.startHost();
    await this.#waitUntilWritable();
  }

  async #startStock(): Promise<void> {
    // Every start of a node is a standby's, also without the library.
    rmSync(join(this.#node.pgdata, "standby.signal"), { force: true });
    const log = openSync(this.#node.logFile, "a", 0o600);
    const child = spawn(
      join(this.#options.bindir, "postgres"),
      ["-D", this.#node.pgdata, "-c", "shared_preload_libraries="],
      // Its own group: Ctrl-C is for the bench, which stops the server itself.
      { detached: true, stdio: ["ignore", log, log], ...(serverAccount() ?? {}) },
    );
    closeSync(log);
    this.#stock = child;
    child.on("exit", () => {
      this.#stock = null;
    });
    await this.#cluster.waitFor(
      "the stock server to accept connections",
      async () => (await this.#query("SELECT 1")).length === 1,
      deadlineMs,
    );
  }

  async #stopStock(): Promise<void> {
    this.#stock?.kill("SIGINT");
    await this.#cluster.waitFor("the stock server to stop", () => this.#stock === null, deadlineMs);
  }

  async #query(sql: string): Promise<readonly unknown[]> {
    return withClient(serverConfig(this.#cluster, this.#node), async (client) => (await client.query(sql)).rows);
  }

  async #pgbench(args: readonly string[]): Promise<string> {
    const connection = this.#cluster.nodeConnectionString(this.#node.name);
    const { stdout } = await promisify(execFile)(join(this.#options.bindir, "pgbench"), [...args, connection], {
      cwd: this.#cluster.directory,
      ...(serverAccount() ?? {}),
    });
    return stdout;
  }
}
