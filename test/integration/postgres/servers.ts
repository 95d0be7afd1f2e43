// Servers that a test controls through the agent's LocalServer interface.
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Deadlines } from "../../../src/postgres/access/types.js";
import { createLocalServer } from "../../../src/postgres/local-server.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { bindir, temporaryDirectory } from "../../harness/installation.js";
import { childPids, findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";

const withWorkers = "shared_preload_libraries=pg_replica";

export class ControlledServer extends Server {
  readonly #locals: LocalServer[] = [];
  /** The messages of every `local`. */
  agentLog = "";
  /** If undefined, `local` logs in. A worker serves only one `local` at a time. */
  workers: { control: string; sql: string } | undefined;

  /** @param settings NAME=VALUE, for the server's command line */
  async startWith(settings: readonly string[]): Promise<this> {
    await this.start(settings.map((setting) => `-c '${setting.replaceAll("'", "'\\''")}'`));
    if (!settings.includes(withWorkers)) return this;
    const path = join(this.directory, `server-${this.postmasterPid()}.json`);
    const { workers } = await waitFor("the agent's configuration", () => JSON.parse(readFileSync(path, "utf8")));
    this.workers = workers;
    return this;
  }

  /** Like `value`, converted to a string. */
  async text(sql: string): Promise<string> {
    return String(await this.value(sql));
  }

  local(deadlines: Partial<Deadlines> = {}, markerKey = ""): LocalServer {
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
      deadlines,
      workers: this.workers,
      askReplay: () => Promise.reject(new Error("no agent, no supervisor")),
    });
    this.#locals.push(local);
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
    for (const local of this.#locals.splice(0)) await local.close();
    await super.terminate();
  }
}

/** A primary and its streaming standbys in one temporary directory. */
export class ServerGroup {
  readonly directory = temporaryDirectory();
  readonly servers: ControlledServer[] = [];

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
    if (!settings.includes(withWorkers)) await server.waitForStreaming();
    return server;
  }

  async #add(name: string): Promise<ControlledServer> {
    const server = new ControlledServer(await findPlace({ name, directory: this.directory }));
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
