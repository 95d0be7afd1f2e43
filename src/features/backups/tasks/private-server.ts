/**
 * A server on a restored copy that no client, standby or archive can reach. It reads none of the copy's configuration files,
 * which name the original's ports, certificates and commands.
 */

import { type ChildProcess, spawn } from "node:child_process";
import { existsSync, mkdtempSync, renameSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import type pg from "pg";
import { plainLoginOptions, withConnection } from "../../../postgres/client/connection.js";
import { withParameters } from "../../../postgres/client/conninfo.js";
import { namesLibrary } from "../../../postgres/config/settings.js";
import { parseList } from "../../../postgres/config/start-settings.js";
import { changeSettings } from "../../../postgres/formats/config-file.js";
import { dataMajor } from "../../../postgres/formats/versions.js";
import { descendantsOf, processTable, sum, totalBytesOf } from "../../../postgres/os/process-activity.js";
import { StallGuard, stallLimitOf, stallVariable } from "../../../postgres/os/stall-guard.js";
import { isolation, noWorkers, readableLog, type Settings } from "../../../postgres/server/isolation.js";
import { runTool } from "../../../postgres/server/tools.js";
import { backgroundTransfers, endBackgroundTransfers } from "../../../postgres/wal/background-transfers.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { removeFileSync } from "../../../storage/durable-file.js";
import { errorCode } from "../../../storage/errors.js";
import { onLines } from "../../../storage/lines.js";
import { BackupError } from "../state/errors.js";
import { workDirectory } from "./fetch-script.js";
import type { RunOptions } from "./pgbackrest.js";
import { cleanEnvironment } from "./pgbackrest.js";

export interface ServerOptions extends RunOptions {
  readonly directory: string;
  readonly bindir: string;
  readonly superuser: string;
  /** The databases to try for a login if the usual ones are closed or missing. */
  readonly databases: readonly string[];
  readonly settings: Settings;
  readonly onLine?: (line: string) => void;
}

const recordedNames: Readonly<Record<string, string>> = {
  max_prepared_xacts: "max_prepared_transactions",
  max_locks_per_xact: "max_locks_per_transaction",
};
const keptLines = 50;
/** More than any server has, because recovery fails if it cannot keep track of all replication origins. */
const originSlots = "1000";

/** The settings that the WAL was written with. Recovery needs the same limits, and other values would be written to the WAL. */
export async function recordedSettings(directory: string, bindir: string): Promise<Settings> {
  const lines = await runTool({ bindir, tool: "pg_controldata", args: ["-D", directory] });
  const recorded = lines.flatMap((line) => {
    const [, name, value = ""] = /^(\w+) setting:\s+(\S+)/.exec(line) ?? [];
    return name === undefined ? [] : [[recordedNames[name] ?? name, value]];
  });
  const origins = (dataMajor(directory) ?? 0) >= 18 ? "max_active_replication_origins" : "max_replication_slots";
  return { ...Object.fromEntries(recorded), [origins]: originSlots };
}

function isRefusedLogin(error: unknown): boolean {
  return /^(28|3D|55)/.test(errorCode(error) ?? "");
}

export class PrivateServer {
  readonly #options: ServerOptions;
  readonly #home = mkdtempSync(join(tmpdir(), "pg_replica-"));
  readonly #process: ChildProcess;
  readonly #exited: Promise<void>;
  readonly #lines: string[] = [];
  #isRunning = true;
  #isReady = false;
  #database = "template1";

  constructor(options: ServerOptions) {
    const { directory, bindir, signal, lockFd } = options;
    this.#options = options;
    const hasOtherLibraries = !parseList(options.settings.shared_preload_libraries ?? "").every(namesLibrary);
    const settings = {
      ...isolation,
      ...readableLog,
      data_directory: directory,
      unix_socket_directories: `"${this.#home}"`,
      port: "5432",
      log_line_prefix: "",
      ...options.settings,
      ...(hasOtherLibraries && noWorkers),
    };
    writeFileSync(join(this.#home, "postgresql.conf"), changeSettings("", settings));
    writeFileSync(join(this.#home, "pg_hba.conf"), "local all all trust\n");
    writeFileSync(join(this.#home, "pg_ident.conf"), "");
    this.#rename("postgresql.auto.conf", "postgresql.auto.conf.restored");
    this.#process = spawn(join(bindir, "postgres"), ["-D", this.#home], {
      stdio: ["ignore", "ignore", "pipe", ...(lockFd === undefined ? [] : [lockFd])],
      env: { ...process.env, ...cleanEnvironment(), PG_REPLICA_DISABLE: "1" },
      cwd: directory,
      signal,
      killSignal: "SIGQUIT",
    });
    this.#process.on("error", ({ message }) => this.#note(`FATAL:  ${message}`));
    onLines(this.#process.stderr as Readable, (line) => this.#note(line));
    this.#exited = new Promise((resolve) => {
      // "close" would follow only when a hung restore_command has ended too.
      const end = () => {
        this.#isRunning = false;
        resolve();
      };
      this.#process.on("close", end).on("exit", () => setTimeout(end, 500).unref());
    });
  }

  /** The last complaints in its log. */
  get problem(): string {
    const first = this.#lines.findIndex((line) => /^(FATAL|PANIC):|ERROR: /.test(line));
    return (first < 0 ? this.#lines.slice(-3) : this.#lines.slice(first, first + 3)).join("; ").replace(/\s+/g, " ");
  }

  get socketDirectory(): string {
    return this.#home;
  }

  /** The processes that fetch WAL ahead have their lock there. They are not the server's descendants. */
  get #fetchDirectory(): string {
    return join(this.#options.directory, workDirectory);
  }

  /** Changes while its processes read or write. */
  activity(): string {
    const processes = descendantsOf(processTable(), this.#process.pid ?? 0);
    return String(sum(processes.map(({ pid }) => totalBytesOf(pid))));
  }

  /** Server options for every login. The copy's login triggers could otherwise refuse it, or change the copy. */
  get loginOptions(): string {
    return plainLoginOptions(dataMajor(this.#options.directory) ?? 0);
  }

  /** Finds a database that accepts a login, which becomes the default. Replay can close, rename or drop any of them. */
  async chooseDatabase(): Promise<void> {
    let refusal: unknown;
    for (const name of new Set([this.#database, "template1", "postgres", ...this.#options.databases])) {
      try {
        await this.query("SELECT", [], name);
        this.#database = name;
        return;
      } catch (error) {
        if (!isRefusedLogin(error)) throw error;
        refusal ??= error;
      }
    }
    throw refusal;
  }

  dsn(database = this.#database): string {
    const login = { user: this.#options.superuser, dbname: database, options: this.loginOptions };
    return withParameters("", { host: this.#home, port: "5432", ...login });
  }

  query<T extends pg.QueryResultRow>(sql: string, values: unknown[] = [], database?: string): Promise<T[]> {
    return withConnection(this.dsn(database), {}, async (client) => (await client.query<T>(sql, values)).rows);
  }

  /** Resolves with true once the server has ended any recovery and accepts connections, or with false if it has exited. */
  async opens(): Promise<boolean> {
    await this.#whileWorking(async () => {
      while (this.#isRunning && !this.#isReady) await sleep(20);
    });
    await endBackgroundTransfers(this.#fetchDirectory);
    return this.#isRunning;
  }

  /** @throws BackupError */
  async ready(): Promise<void> {
    if (!(await this.opens()))
      throw new BackupError("backup-failed", `the restored server did not start: ${this.problem}`);
    await this.chooseDatabase();
  }

  /** Kills the server if it stops reading and writing for too long before `wait` resolves. */
  async #whileWorking<T>(wait: () => Promise<T>): Promise<T> {
    const [{ pid }, limitMs] = [this.#process, stallLimitOf({})];
    const remoteProgress = async () => backgroundTransfers(this.#fetchDirectory).map(totalBytesOf).join() || null;
    const guard = pid !== undefined && limitMs > 0 ? new StallGuard(pid, limitMs, { remoteProgress }) : null;
    try {
      return await wait();
    } finally {
      if (await guard?.end())
        this.#note(`FATAL:  killed after ${limitMs / 1000} s without progress (${stallVariable} changes this limit)`);
    }
  }

  /** Can be repeated. Resolves with true if the server shut down cleanly. */
  async stop(mode: "fast" | "immediate"): Promise<boolean> {
    if (this.#isRunning) this.#process.kill(mode === "fast" ? "SIGINT" : "SIGQUIT");
    await this.#whileWorking(() => this.#exited);
    await endBackgroundTransfers(this.#fetchDirectory);
    this.#process.stderr?.destroy();
    this.#rename("postgresql.auto.conf.restored", "postgresql.auto.conf");
    removeFileSync(join(this.#options.directory, "postmaster.opts"));
    removeTreeSync(this.#home, "own");
    return mode === "fast" && this.#process.exitCode === 0;
  }

  #note(line: string): void {
    if (/^LOG: +database system is ready to accept connections/.test(line)) this.#isReady = true;
    this.#options.onLine?.(line);
    // A refused login is not the server's problem.
    if (/^FATAL: +(database "|role "|cannot connect to invalid database)/.test(line)) return;
    this.#lines.push(line);
    if (this.#lines.length > keptLines) this.#lines.shift();
  }

  #rename(from: string, to: string): void {
    const { directory } = this.#options;
    if (existsSync(join(directory, from))) renameSync(join(directory, from), join(directory, to));
  }
}
