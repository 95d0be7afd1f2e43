/**
 * The baseline: a primary and a standby without the extension or any manager. It shows how long PostgreSQL itself needs
 * for a failover or switchover that is fully prepared in advance. The client, settings, machine and number of hosts are
 * the same as for pg_replica; the extra hosts are read-only standbys. With synchronous commits, they stream from the
 * primary and are repointed as soon as its successor leaves recovery.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { closeSync, openSync } from "node:fs";
import { appendFile, chown, mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import pg from "pg";
import { type ClusterWriter, withClient } from "../../src/cli/demo/cluster-writer.js";
import { type Account, serverAccount } from "../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { waitForShutdownCheckpoint } from "../../src/postgres/server/postmaster.js";

export interface BarePairOptions {
  /** Empty or missing. */
  readonly directory: string;
  readonly bindir: string;
  /** The same settings as on the managed servers. */
  readonly settings: Readonly<Record<string, string>>;
  /** The number of hosts in the client's list, including the pair. */
  readonly hosts: number;
  /** How many standbys a commit waits for. */
  readonly acknowledgements: number;
}

interface BareServer {
  readonly name: string;
  readonly port: number;
  readonly pgdata: string;
  process: ChildProcess | null;
}

const deadlineMs = 30_000;
/**
 * The promotion request is repeated, as in the product, because the startup process can sleep through one for a retry
 * interval.
 */
const kickMs = 20;

export class BarePair {
  readonly #options: BarePairOptions;
  readonly #account: Account | null = serverAccount();
  readonly #password = randomBytes(18).toString("base64url");
  /** The pair. */
  readonly #servers: readonly [BareServer, BareServer];
  readonly #others: readonly BareServer[];
  #primary = 0;
  #stopped = false;

  private constructor(options: BarePairOptions, ports: readonly number[]) {
    this.#options = options;
    const server = (name: string, index: number): BareServer => ({
      name,
      port: ports[index] ?? 0,
      pgdata: join(options.directory, name),
      process: null,
    });
    this.#servers = [server("bare1", 0), server("bare2", 1)];
    this.#others = ports.slice(2).map((_, at) => server(`bare${at + 3}`, at + 2));
  }

  /** Creates nothing until `start()`. */
  static async prepare(options: BarePairOptions): Promise<BarePair> {
    return new BarePair(options, await freePorts(options.hosts));
  }

  /** Resolves when the standby streams. */
  async start(): Promise<void> {
    await this.#make();
  }

  get primary(): BareServer {
    return this.#servers[this.#primary] as BareServer;
  }

  get standby(): BareServer {
    return this.#servers[1 - this.#primary] as BareServer;
  }

  get servers(): readonly BareServer[] {
    return [...this.#servers, ...this.#others];
  }

  config(server: BareServer): pg.ClientConfig {
    return { host: "127.0.0.1", port: server.port, user: "postgres", password: this.#password, database: "postgres" };
  }

  /** Kills the primary's postmaster and promotes the standby immediately. @returns the time of the kill */
  killAndPromote(writer: ClusterWriter): Promise<number> {
    return this.#replacing(async (promoter) => {
      // Positions are not compared here. A follower that was ahead of the promoted standby could not follow it, and
      // commits would hang.
      if (this.#followers.length > 0) {
        await writer.stop();
        await this.waitForStreaming();
        writer.start();
      }
      const faultMs = performance.now();
      this.primary.process?.kill("SIGKILL");
      await promoter.untilDone();
      return faultMs;
    });
  }

  /** Checkpoint, fast shutdown, promotion as soon as the standby has replayed the shutdown checkpoint. */
  shutDownAndPromote(): Promise<void> {
    return this.#replacing(async (promoter) => {
      await withClient(this.config(this.primary), (client) => client.query("CHECKPOINT"));
      // Send the signal directly: pg_ctl polls only ten times a second, which would slow the baseline.
      this.primary.process?.kill("SIGINT");
      await promoter.untilReplayed(await waitForShutdownCheckpoint(this.primary.pgdata, deadlineMs));
      await promoter.untilDone();
    });
  }

  /** Swaps the roles after a fault, and re-clones the old primary from the new one. */
  async swap(): Promise<void> {
    const lost = this.primary;
    await this.#ended(lost);
    this.#primary = 1 - this.#primary;
    await rm(lost.pgdata, { recursive: true, force: true });
    await this.#clone(lost);
    await this.waitForStreaming();
  }

  async waitForStreaming(): Promise<void> {
    const streaming = 1 + this.#followers.length;
    await withClient(this.config(this.primary), async (client) => {
      await waitUntil("the bare standbys to stream and to have replayed everything", async () => {
        const { rows } = await client.query<{ done: boolean }>(
          "SELECT count(*) = $1 AS done FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn = pg_current_wal_lsn()",
          [streaming],
        );
        return rows[0]?.done === true;
      });
    });
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    for (const server of this.servers) server.process?.kill("SIGQUIT");
    for (const server of this.servers) await this.#ended(server);
  }

  /** The standbys outside the pair that stream from the primary. */
  get #followers(): readonly BareServer[] {
    return this.#options.acknowledgements > 0 ? this.#others : [];
  }

  async #make(): Promise<void> {
    const { directory, settings, acknowledgements } = this.#options;
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const password = join(directory, "password");
    await writeFile(password, `${this.#password}\n`, { mode: 0o600 });
    await writeFile(this.#passfile(), `*:*:*:postgres:${this.#password}\n`, { mode: 0o600 });
    for (const path of [directory, password, this.#passfile()]) await this.#own(path);
    const { pgdata } = this.primary;
    const auth = ["--username=postgres", "--auth=scram-sha-256", `--pwfile=${password}`];
    await this.#tool("initdb", ["-D", pgdata, "--encoding=UTF8", "--locale=C.UTF-8", "--data-checksums", ...auth]);
    const lines = Object.entries({
      listen_addresses: "127.0.0.1",
      unix_socket_directories: directory,
      wal_log_hints: "on",
      // The product forces this value. PostgreSQL's default of 5 s would slow the baseline.
      wal_retrieve_retry_interval: "500ms",
      synchronous_standby_names: acknowledgements > 0 ? `ANY ${acknowledgements} (*)` : "",
      ...settings,
    }).map(([name, value]) => `${name} = '${value}'\n`);
    await appendFile(join(pgdata, "postgresql.conf"), lines.join(""));
    await this.#launch(this.primary);
    await this.#clone(this.standby);
    // A standby that confirms no commits has no upstream, so it need not be repointed.
    const options = acknowledgements > 0 ? [] : ["-c", "primary_conninfo="];
    for (const other of this.#others) await this.#clone(other, ...options);
    await this.waitForStreaming();
  }

  async #clone(server: BareServer, ...options: readonly string[]): Promise<void> {
    const source = this.#conninfo(this.primary);
    await this.#tool("pg_basebackup", ["-D", server.pgdata, "-d", source, "-c", "fast", "-X", "stream", "-R"]);
    await this.#launch(server, ...options);
  }

  async #launch(server: BareServer, ...options: readonly string[]): Promise<void> {
    if (this.#stopped) throw new Error("the servers have been stopped");
    const log = openSync(join(this.#options.directory, `${server.name}.log`), "a", 0o600);
    const args = ["-D", server.pgdata, "-p", String(server.port), ...options];
    const child = spawn(join(this.#options.bindir, "postgres"), args, {
      // Use a separate process group, so that Ctrl-C reaches only the benchmark, which stops the servers itself.
      detached: true,
      stdio: ["ignore", log, log],
      ...(this.#account ?? {}),
    });
    closeSync(log);
    server.process = child;
    child.on("exit", () => {
      if (server.process === child) server.process = null;
    });
    await waitUntil(`${server.name} to accept connections`, () =>
      withClient(this.config(server), (client) => client.query("SELECT 1")).then(
        () => true,
        () => server.process === null && Promise.reject(new Error(`${server.name} did not start: see its log`)),
      ),
    );
  }

  /**
   * Runs `body`, which resolves when the standby has left recovery, and then repoints the followers. All sessions are
   * opened in advance.
   */
  async #replacing<T>(body: (promoter: Promoter) => Promise<T>): Promise<T> {
    const clients: pg.Client[] = [];
    const connect = async (server: BareServer) => {
      const client = new pg.Client(this.config(server));
      await client.connect();
      clients.push(client);
      return client;
    };
    try {
      const promoter = new Promoter(await connect(this.standby));
      const others = await Promise.all(this.#followers.map(connect));
      const result = await body(promoter);
      const conninfo = pg.escapeLiteral(this.#conninfo(this.standby));
      await Promise.all(
        others.map(async (client) => {
          await client.query(`ALTER SYSTEM SET primary_conninfo = ${conninfo}`);
          await client.query("SELECT pg_reload_conf()");
        }),
      );
      return result;
    } finally {
      for (const client of clients) await client.end();
    }
  }

  #conninfo(server: BareServer): string {
    return `host=127.0.0.1 port=${server.port} user=postgres passfile=${this.#passfile()}`;
  }

  async #ended(server: BareServer): Promise<void> {
    await waitUntil(`${server.name} to end`, () => server.process === null);
  }

  #passfile(): string {
    return join(this.#options.directory, "passfile");
  }

  async #own(path: string): Promise<void> {
    if (this.#account !== null) await chown(path, this.#account.uid, this.#account.gid);
  }

  async #tool(name: string, args: readonly string[]): Promise<void> {
    const env = { PATH: process.env.PATH, LANG: "C.UTF-8", HOME: this.#options.directory };
    const cwd = this.#options.directory;
    await promisify(execFile)(join(this.#options.bindir, name), args, { env, cwd, ...(this.#account ?? {}) });
  }
}

/** A session on the standby that was opened before the fault. */
class Promoter {
  constructor(readonly client: pg.Client) {}

  async untilReplayed(lsn: string): Promise<void> {
    await waitUntil(`the bare standby to replay ${lsn}`, async () => {
      const { rows } = await this.client.query<{ done: boolean }>(
        "SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn AS done",
        [lsn],
      );
      return rows[0]?.done === true;
    });
  }

  async untilDone(): Promise<void> {
    const untilMs = performance.now() + deadlineMs;
    for (;;) {
      await this.client.query("SELECT pg_promote(false)").catch((error: unknown) => {
        // The standby has already left recovery.
        if (!(error instanceof pg.DatabaseError) || error.code !== "55000") throw error;
      });
      const { rows } = await this.client.query<{ in_recovery: boolean }>("SELECT pg_is_in_recovery() AS in_recovery");
      if (rows[0]?.in_recovery === false) return;
      if (performance.now() > untilMs) throw new Error("the bare standby is still in recovery");
      await delay(kickMs);
    }
  }
}

async function waitUntil(what: string, predicate: () => boolean | Promise<boolean>): Promise<void> {
  const untilMs = performance.now() + deadlineMs;
  while (!(await predicate())) {
    if (performance.now() > untilMs) throw new Error(`timed out after ${deadlineMs} ms waiting for ${what}`);
    await delay(1);
  }
}
