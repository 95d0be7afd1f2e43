// Servers that a test controls through the agent's LocalServer interface.
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Deadlines } from "../../../src/postgres/access/types.js";
import type { Workers } from "../../../src/postgres/access/worker-access.js";
import { createLocalServer } from "../../../src/postgres/local-server.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { bindir, temporaryDirectory } from "../../harness/installation.js";
import { childPids, findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { preloadsLibrary, withLibrary } from "./library.js";

/** An agent repeats a request that has missed its short deadline, but a test makes each only once. */
export const patientDeadlines: Partial<Deadlines> = { connectMs: 10_000, queryMs: 10_000 };

export class ControlledServer extends Server {
  /** The `local` that the workers serve. */
  #served: LocalServer | undefined;
  /** The messages of every `local`. */
  agentLog = "";
  /** Undefined without the library. */
  workers: Workers | undefined;
  markerKey = "";
  environment: Readonly<Record<string, string>> = {};

  /**
   * With the library, the server starts as a standby, and holds the lease when this resolves.
   * @param settings NAME=VALUE, for the server's command line
   */
  async startWith(settings: readonly string[]): Promise<this> {
    await this.start(
      settings.map((setting) => `-c '${setting.replaceAll("'", "'\\''")}'`),
      this.environment,
    );
    if (!settings.includes(preloadsLibrary)) return this;
    const path = join(this.directory, `config-${this.postmasterPid()}.json`);
    const config = await waitFor("the agent's configuration", () => JSON.parse(readFileSync(path, "utf8")));
    this.workers = { ...config.server.workers, postmasterPid: config.server.postmasterPid };
    this.markerKey = config.markerKey;
    return this;
  }

  /** Starts with the library, and without an upstream. */
  startAsNode(settings: readonly string[] = []): Promise<this> {
    return this.startWith([...withLibrary(this.name, this), ...settings]);
  }

  /** Lifts the fence of a node that has been promoted. */
  async open(): Promise<void> {
    writeFileSync(join(this.directory, `open-${this.postmasterPid()}`), "");
    await waitFor(`${this.name} to accept writes`, () => this.query("SELECT pg_logical_emit_message(true, '', '')"));
  }

  /** Like `value`, converted to a string. */
  async text(sql: string): Promise<string> {
    return String(await this.value(sql));
  }

  /** The access that an agent would have. It closes the previous one, because a worker serves one agent at a time. */
  local(deadlines: Partial<Deadlines> = {}, markerKey = this.markerKey): LocalServer {
    const { workers } = this;
    assert(workers, `${this.name} does not have the library, so no agent could run beside it`);
    void this.#served?.close();
    const local = createLocalServer({
      socketDirectory: this.directory,
      port: this.port,
      dsn: "host=elsewhere.example port=1 user=postgres",
      markerKey,
      bindir,
      pgdata: this.pgdata,
      log: (level, message) => {
        this.agentLog += `${level}: ${message}\n`;
      },
      deadlines: { ...patientDeadlines, ...deadlines },
      workers,
      askReplay: () => Promise.reject(new Error("no agent, no supervisor")),
    });
    this.#served = local;
    return local;
  }

  /** Kills every process of the server, as a host failure does. */
  async killAll(): Promise<void> {
    const children = childPids(this.postmasterPid());
    const reaped = this.killPostmaster();
    for (const pid of children) signal(pid, "SIGKILL");
    await reaped;
  }

  override async terminate(): Promise<void> {
    await this.#served?.close();
    await super.terminate();
  }
}

/** Servers in one temporary directory. Those that a test controls through `local` are nodes, and the others can be plain. */
export class ServerGroup {
  readonly directory = temporaryDirectory();
  readonly servers: ControlledServer[] = [];
  /** For the servers that are added from now on. */
  environment: ControlledServer["environment"] = {};

  async primary(settings: readonly string[] = []): Promise<ControlledServer> {
    const server = await this.#add("primary");
    await server.init({
      shared_buffers: "8MB",
      wal_retrieve_retry_interval: "100ms",
      max_wal_size: "64MB",
      autovacuum: "off",
      wal_log_hints: "on",
    });
    return server.startWith(settings);
  }

  async standby(name: string, of: Server, settings: readonly string[] = []): Promise<ControlledServer> {
    const server = await this.#add(name);
    await server.initFromBackup(of, ["-R"]);
    await server.startWith(settings);
    // The library clears primary_conninfo at every start, and leaves it to the agent.
    if (!settings.includes(preloadsLibrary)) await server.waitForStreaming();
    return server;
  }

  /** A writable primary with the library. Its promotion has put it on timeline 2. */
  async primaryNode(settings: readonly string[] = []): Promise<ControlledServer> {
    const server = await this.primary([...withLibrary("primary", this), ...settings]);
    const local = server.local();
    await local.promote(60_000);
    await local.close();
    await server.open();
    return server;
  }

  /** A streaming standby with the library. */
  async standbyNode(name: string, of: Server, settings: readonly string[] = []): Promise<ControlledServer> {
    const server = await this.standby(name, of, [...withLibrary(name, this), ...settings]);
    await server.query(`ALTER SYSTEM SET primary_conninfo = '${of.dsn}'`);
    await server.query("SELECT pg_reload_conf()");
    await server.waitForStreaming();
    return server;
  }

  async #add(name: string): Promise<ControlledServer> {
    const server = new ControlledServer(await findPlace({ name, directory: this.directory }));
    server.environment = this.environment;
    this.servers.push(server);
    return server;
  }

  async close(): Promise<void> {
    for (const server of this.servers) await server.destroy();
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Waits until `standby` has replayed what `primary` has flushed so far. */
export async function caughtUp(primary: Server, standby: Server): Promise<void> {
  const lsn = await primary.value("SELECT pg_current_wal_flush_lsn()");
  await standby.waitForTrue(`pg_last_wal_replay_lsn() >= '${lsn}'`);
}
