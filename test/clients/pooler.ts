// HAProxy, PgBouncer and their controller from `proxy setup`, started with the commands of their systemd units.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, openSync, readFileSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { poolerPaths, unitName } from "../../src/features/proxy/cli/directory/files.js";
import { account } from "../harness/installation.js";
import { trackLog } from "../harness/logs.js";
import { waitFor } from "../harness/wait.js";
import { standing } from "../support/checks.js";
import { collect } from "../support/commands.js";

type Part = "pgbouncer" | "controller" | "haproxy";

const thisHost: DemoHost = { address: "127.0.0.1" };

export class TestPooler {
  readonly directory: string;
  readonly #running = new Map<Part, ChildProcess>();
  /** Stays open, because the watchdog can still log after the directory has been deleted. */
  readonly #logFile: number;
  /** What the processes have logged. */
  log = "";
  /** If false, `ensureRunning` tries the primary address instead of the pooled one. */
  #awaitsPool = false;

  private constructor(
    readonly cluster: DemoCluster,
    readonly port: number,
    /** Replaces the PgBouncer that the unit names. */
    readonly program: string | null,
    readonly primaryPort: number,
    readonly readPort: number,
    readonly host: DemoHost,
  ) {
    this.directory = join(cluster.directory, `pooler${port}`);
    this.#logFile = openSync(`${this.directory}.log`, "a");
    trackLog(`${this.directory}.log`);
  }

  /** Also pools the cluster's superuser. */
  static start(cluster: DemoCluster, ...options: string[]): Promise<TestPooler> {
    return TestPooler.startProgram(cluster, null, ...options);
  }

  static startProgram(cluster: DemoCluster, program: string | null, ...options: string[]): Promise<TestPooler> {
    return TestPooler.#setUp(cluster, thisHost, program, ["--user", cluster.user, ...options], true);
  }

  /** The pooled address serves a superuser only if `options` name it with --user. */
  static startProxies(cluster: DemoCluster, ...options: string[]): Promise<TestPooler> {
    return TestPooler.startProxiesOn(cluster, thisHost, ...options);
  }

  static startProxiesOn(cluster: DemoCluster, host: DemoHost, ...options: string[]): Promise<TestPooler> {
    return TestPooler.#setUp(cluster, host, null, options, false);
  }

  static async #setUp(
    cluster: DemoCluster,
    host: DemoHost,
    program: string | null,
    options: string[],
    awaitsPool: boolean,
  ) {
    const [port = 0, primaryPort = 0, readPort = 0] = await freePorts(3);
    const pooler = new TestPooler(cluster, port, program, primaryPort, readPort, host);
    pooler.#awaitsPool = awaitsPool;
    const ports = [`--pooled-port=${port}`, `--primary-port=${primaryPort}`, `--read-port=${readPort}`];
    const flags = ["--directory", pooler.directory, "--no-start", `--bind=${host.address}`, ...ports, ...options];
    const command = ["proxy", "setup", ...flags];
    const { socketPath } = cluster.node((await standing(cluster)).primary);
    // The command runs beside the node, but the units name the program of the proxies' host.
    const { enter: _, ...installation } = pooler.host;
    const generated = await collect(cluster.spawn([...command, "--socket", socketPath], "pipe", installation));
    assert.equal(generated.code, 0, generated.err);
    appendFileSync(poolerPaths(pooler.directory).local, "log_connections = 0\nlog_disconnections = 0\n");
    await pooler.ensureRunning().catch(async (error: unknown) => {
      await pooler.stop();
      throw error;
    });
    return pooler;
  }

  get config(): pg.ClientConfig {
    const { user, password } = this.cluster;
    const ssl = { ca: readFileSync(poolerPaths(this.directory).cert) };
    return { host: this.host.address, port: this.port, user, password, database: "postgres", ssl };
  }

  /** For one of HAProxy's ports. */
  through(port: number): pg.ClientConfig {
    return { ...this.config, port, ssl: false };
  }

  /** Starts whatever is not running, and waits until the primary knows the pooler and clients reach the primary. */
  async ensureRunning(): Promise<void> {
    for (const part of ["pgbouncer", "controller", "haproxy"] as const) if (!this.#running.has(part)) this.launch(part);
    const isReady = async () => {
      const primary = await this.cluster.primary();
      const view = await primary?.view();
      const names = view?.proxies?.flatMap(({ name, isConnected }) => (isConnected ? name : []));
      const isKnown = names?.some((name) => name.endsWith(`:${this.port}`));
      const config = this.#awaitsPool ? this.config : this.through(this.primaryPort);
      return (isKnown && (await this.serverPort(config)) === primary?.port) || this.log.slice(-3000);
    };
    await waitFor("the pooler to serve the primary", isReady, 60_000);
  }

  /** PgBouncer then tracks the parameters that the controller has found it capable of. */
  async restartPgbouncer(): Promise<void> {
    const isServing = () => waitFor("the controller to reach PgBouncer", () => /serving node/.test(this.log), 30_000);
    await isServing();
    await this.kill("pgbouncer");
    this.log = "";
    this.launch("pgbouncer");
    await isServing();
  }

  /** The port of the server that answers through the pooler. */
  serverPort(config = this.config): Promise<number> {
    return withClient(config, async (client) => (await client.query("SELECT inet_server_port() AS p")).rows[0].p);
  }

  /** According to PgBouncer's own log. */
  get isPaused(): boolean {
    return this.log.match(/PAUSE command|RESUME command|got SIGUSR2|process up/g)?.at(-1) === "PAUSE command";
  }

  launch(part: Part): void {
    const name = part === "haproxy" ? `pg_replica-haproxy-${this.port}` : unitName(this.port);
    const unit = `${name}${part === "controller" ? "-follow" : ""}.service`;
    let command = /^ExecStart=(.*)/m.exec(readFileSync(join(this.directory, unit), "utf8"))?.[1];
    if (part === "pgbouncer" && this.program !== null) command = command?.replace(/^\S+/, `"${this.program}"`);
    if (part === "pgbouncer") rmSync(poolerPaths(this.directory).pid, { force: true });
    const env = { PATH: process.env.PATH };
    const enter = this.host.enter?.(account);
    const [program = "", ...args] = [...(enter ?? []), "sh", "-c", `exec ${command}`];
    const child = spawn(program, args, {
      stdio: ["ignore", "ignore", "pipe"],
      cwd: "/",
      env,
      ...(enter === undefined && account),
    });
    child.stderr.on("data", (data) => {
      this.log += data;
      writeSync(this.#logFile, data);
    });
    child.on("exit", () => this.#running.delete(part));
    this.#running.set(part, child);
  }

  pid(part: Part): number {
    return this.#running.get(part)?.pid ?? assert.fail(`${part} is not running:\n${this.log}`);
  }

  async kill(part: Part): Promise<void> {
    const child = this.#running.get(part);
    if (child?.kill(part === "haproxy" ? "SIGTERM" : "SIGKILL")) await once(child, "exit");
  }

  async stop(): Promise<void> {
    await this.kill("controller");
    await this.kill("pgbouncer");
    await this.kill("haproxy");
  }
}
