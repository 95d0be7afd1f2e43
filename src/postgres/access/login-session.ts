/**
 * An on-demand connection to the local server that runs one task at a time. Every wait has a deadline, so that a
 * stopped, frozen or disk-bound server cannot hang the agent.
 */

import { Socket } from "node:net";
import pg from "pg";
import { describeError } from "../../control/errors.js";
import { Queue } from "../../storage/queue.js";
import { databaseOf, formatConninfo, parseConninfo, toClientConfig } from "../client/conninfo.js";
import { ServerError } from "../errors.js";
import { applicationName, newerSessionSettings, roleOf, sessionSettings } from "./session-settings.js";
import type { Row, Session, Statements } from "./types.js";

export interface SessionOptions {
  /** For error messages, e.g. "commit probe". */
  readonly purpose: string;
  readonly socketDirectory: string;
  readonly port: number;
  /** Supplies only the user, password and database. The session reconnects when it changes. */
  readonly dsn: () => string;
  /** Lets this session bypass the fence (see `AgentConfig.markerKey`). Empty for an ordinary session. */
  readonly markerKey: string;
  readonly connectDeadlineMs: number;
  readonly queryDeadlineMs: number;
  /** A walsender that also speaks SQL (`replication=database`). */
  readonly replication?: boolean;
  /** Called for a backend that was abandoned during a statement and may still execute it. */
  readonly onAbandoned?: (pid: number) => void;
}

/** The startup packet overrides role and database settings. */
const startupOptions = Object.entries(sessionSettings)
  .map(([name, value]) => `-c ${name}=${value.replaceAll(" ", "\\ ")}`)
  .join(" ");

/** A server refuses a startup packet that names a setting it does not have. */
const newerSettingsSql = Object.entries(newerSessionSettings)
  .map(
    ([name, value]) =>
      `CASE WHEN current_setting('${name}', true) IS NOT NULL THEN set_config('${name}', '${value}', false) END`,
  )
  .join(", ");

interface Connected {
  readonly client: pg.Client;
  readonly socket: Socket;
  readonly pid: number;
  readonly dsn: string;
  /** Set when either side closes the connection. */
  lost: Error | null;
}

export class LoginSession implements Session {
  readonly #options: SessionOptions;
  #connected: Connected | null = null;
  readonly #queue = new Queue();
  #closed = false;

  constructor(options: SessionOptions) {
    this.#options = options;
  }

  /** Process id of this session's backend; null while there is none. */
  get backendPid(): number | null {
    return this.#connected?.lost === null ? this.#connected.pid : null;
  }

  query<T extends Row>(text: string, values: readonly unknown[] = [], deadlineMs?: number): Promise<T[]> {
    return this.run((statements) => statements.query<T>(text, values, deadlineMs));
  }

  /** Runs a task with exclusive use of the connection. Any error other than a statement error closes the connection. */
  run<T>(task: (statements: Statements) => Promise<T>): Promise<T> {
    return this.#queue.run(() => this.#runTask(task));
  }

  /** Closes the connection after the queued tasks. The next task reconnects. */
  disconnect(): void {
    void this.#queue.run(() => this.#drop());
  }

  /** Ends the connection; queued tasks fail. */
  close(): void {
    this.#closed = true;
    this.#drop();
  }

  async #runTask<T>(task: (statements: Statements) => Promise<T>): Promise<T> {
    const connected = await this.#connect();
    const { queryDeadlineMs } = this.#options;
    return task({
      query: <R extends Row>(text: string, values: readonly unknown[] = [], deadlineMs?: number) =>
        this.#query<R>(connected, text, values, deadlineMs ?? queryDeadlineMs),
    });
  }

  async #connect(): Promise<Connected> {
    if (this.#closed) throw new ServerError("SERVER_UNREACHABLE", `${this.#where()}: the session is closed`);
    const dsn = this.#options.dsn();
    if (this.#connected?.lost === null && this.#connected.dsn === dsn) return this.#connected;
    this.#drop();
    const socket = new Socket();
    const client = new pg.Client({ ...this.#clientConfig(), stream: () => socket });
    const state: { lost: Error | null } = { lost: null };
    // Without a listener, the loss of an idle connection would crash the process.
    client.on("error", (error) => {
      state.lost ??= error;
    });
    client.on("end", () => {
      state.lost ??= new Error("the connection was closed");
    });
    const deadlineMs = this.#options.connectDeadlineMs;
    try {
      await this.#within(deadlineMs, socket, () => "a connection", client.connect());
      const key = this.#options.markerKey;
      // Pass the key as a parameter, because pg_stat_activity shows statement text.
      const keyed = key === "" ? "" : ", set_config('pg_replica.marker_key', $1, false)";
      const text = `SELECT pg_backend_pid() AS pid, ${newerSettingsSql}${keyed}`;
      const setUp = client.query<{ pid: number }>(text, key === "" ? [] : [key]);
      const { rows } = await this.#within(deadlineMs, socket, () => "the session's set-up", setUp);
      const connected = Object.assign(state, { client, socket, pid: rows[0]?.pid ?? 0, dsn });
      this.#connected = connected;
      return connected;
    } catch (error) {
      socket.destroy();
      if (error instanceof ServerError) throw error;
      throw new ServerError("SERVER_UNREACHABLE", `${this.#where()}: ${describeError(error)}`, {
        sqlState: sqlStateOf(error),
        cause: error,
      });
    }
  }

  async #query<T extends Row>(
    connected: Connected,
    text: string,
    values: readonly unknown[],
    deadlineMs: number,
  ): Promise<T[]> {
    try {
      const running = connected.client.query<T>(text, [...values]);
      return (await this.#within(deadlineMs, connected.socket, () => firstWords(text), running)).rows;
    } catch (error) {
      const sqlState = sqlStateOf(error);
      if (error instanceof ServerError && error.code === "SERVER_DEADLINE") this.#options.onAbandoned?.(connected.pid);
      // 57P means that the server terminated the session. An error without a SQLSTATE is a connection error.
      if (sqlState === null || sqlState.startsWith("57P")) this.#drop();
      if (error instanceof ServerError) throw error;
      throw new ServerError(
        sqlState === null ? "SERVER_UNREACHABLE" : "SERVER_STATEMENT",
        `${this.#where()}: ${firstWords(text)}: ${describeError(error)}`,
        { sqlState, cause: error },
      );
    }
  }

  /** A timed-out operation is not awaited. Destroying the socket aborts it, and its late error adds nothing. */
  async #within<T>(deadlineMs: number, socket: Socket, what: () => string, running: Promise<T>): Promise<T> {
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<never>((_, reject) => {
      timer = setTimeout(() => {
        const text = `${this.#where()}: no answer to ${what()} within ${deadlineMs} ms; closing the connection`;
        reject(new ServerError("SERVER_DEADLINE", text));
        socket.destroy();
      }, deadlineMs);
    });
    running.catch(() => undefined);
    try {
      return await Promise.race([running, late]);
    } finally {
      clearTimeout(timer);
    }
  }

  #drop(): void {
    const connected = this.#connected;
    this.#connected = null;
    if (connected === null) return;
    connected.lost ??= new Error("the session was abandoned");
    // Send Terminate if that needs no wait. The server notices the closed socket anyway.
    if (connected.socket.writable) connected.socket.end(terminateMessage, () => connected.socket.destroy());
    else connected.socket.destroy();
    connected.socket.unref();
  }

  #clientConfig(): pg.ClientConfig {
    const { socketDirectory, port } = this.#options;
    const dsn = this.#options.dsn();
    const given = parseConninfo(dsn);
    const credentials = ["password", "passfile"].flatMap((name) => {
      const value = given.get(name);
      return value === undefined ? [] : [[name, value] as const];
    });
    const local = new Map([
      ["host", socketDirectory],
      ["port", String(port)],
      ["user", roleOf(dsn)],
      ["dbname", databaseOf(dsn)],
      ["application_name", applicationName],
      ...credentials,
    ]);
    return {
      ...toClientConfig(formatConninfo(local)),
      options: startupOptions,
      ...(this.#options.replication ? { replication: "database" } : {}),
    };
  }

  #where(): string {
    const { purpose, socketDirectory, port } = this.#options;
    return `local server ${socketDirectory}:${port} (${purpose})`;
  }
}

const terminateMessage = Buffer.from([0x58, 0, 0, 0, 4]);

function firstWords(text: string): string {
  const line = text.trim().replace(/\s+/g, " ");
  // A literal may be a password, so omit everything from the first quote on.
  const safe = line.split("'")[0] ?? "";
  return `"${safe.length > 60 ? `${safe.slice(0, 60)}...` : safe.trim()}"`;
}

function sqlStateOf(error: unknown): string | null {
  if (error instanceof ServerError) return error.sqlState;
  if (!(error instanceof pg.DatabaseError)) return null;
  return error.code ?? null;
}
