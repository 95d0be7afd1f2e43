/** Runs SQL in the extension's SQL worker (extension/workers/worker_sql.c), which needs no login and no connection slot. */

import { Queue } from "../../storage/queue.js";
import { databaseOf } from "../client/conninfo.js";
import { hasSqlState, ServerError } from "../errors.js";
import { applicationName, newerSessionSettings, roleOf, sessionSettings } from "./session-settings.js";
import type { AccessOptions, Row, Session, Statements } from "./types.js";
import type { WorkerChannel } from "./worker-channel.js";

/** Where the worker runs while the agents' database does not exist. Slots and roles are shared by all databases. */
const standIns = ["template1", "template0"];

/** An interrupted DROP DATABASE leaves a connection limit of -2. */
const existsSql = "SELECT 1 AS found FROM pg_database WHERE datname = $1::name AND datconnlimit <> -2";

export class WorkerSession implements Session {
  readonly #options: AccessOptions;
  readonly #channel: WorkerChannel;
  readonly #queue = new Queue();
  #database = "";
  #isInStandIn = false;

  constructor(channel: WorkerChannel, options: AccessOptions) {
    this.#options = options;
    this.#channel = channel;
  }

  get isInStandIn(): boolean {
    return this.#isInStandIn;
  }

  query<T extends Row>(text: string, values?: readonly unknown[], deadlineMs?: number): Promise<T[]> {
    return this.run((statements) => statements.query<T>(text, values, deadlineMs));
  }

  /** The database is chosen once, so that a task knows where its statements run. */
  run<T>(task: (statements: Statements) => Promise<T>): Promise<T> {
    return this.#queue.run(async () => {
      this.#isInStandIn = await this.#chooseDatabase();
      return task({ query: this.#query, isInStandIn: this.#isInStandIn });
    });
  }

  queryIn<T extends Row>(database: string, text: string, values: readonly unknown[]): Promise<T[]> {
    return this.#queue.run(async () => {
      await this.#connect(database);
      return this.#query<T>(text, values).finally(() => this.#channel.disconnect());
    });
  }

  queryAuthFile<T extends Row>(path: string, text: string): Promise<T[]> {
    return this.run(() => this.#request<T>("query-auth-file", [text, path]));
  }

  close(): void {
    this.#channel.close();
  }

  readonly #query = async <T>(text: string, values: readonly unknown[] = [], deadlineMs?: number): Promise<T[]> =>
    this.#request<T>("query", [bindParameters(text, values)], deadlineMs);

  async #request<T>(command: string, words: readonly string[], deadlineMs?: number): Promise<T[]> {
    if (!this.#channel.isConnected) await this.#connect(this.#database);
    const request = [command, roleOf(this.#options.dsn()), ...words];
    return this.#channel.request<T[]>(request, deadlineMs ?? this.#options.deadlines.queryMs);
  }

  /** @returns true for a stand-in */
  async #chooseDatabase(): Promise<boolean> {
    const own = databaseOf(this.#options.dsn());
    const isMissing = async (): Promise<boolean> => (await this.#query(existsSql, [own])).length === 0;
    if (this.#channel.isConnected && this.#database === own) return false;
    if (this.#channel.isConnected && this.#isInStandIn && (await isMissing())) return true;
    try {
      await this.#connect(own);
      return false;
    } catch (error) {
      if (!hasExited(error)) throw error;
      if ((await this.#connectToStandIn()) && (await isMissing())) return true;
      this.#channel.disconnect();
      throw error;
    }
  }

  async #connectToStandIn(): Promise<boolean> {
    for (const database of standIns) {
      try {
        await this.#connect(database);
        return true;
      } catch (error) {
        // A template is locked while CREATE DATABASE copies it.
        if (!hasExited(error) && !hasSqlState(error, lockNotAvailable)) throw error;
      }
    }
    return false;
  }

  async #connect(database: string): Promise<void> {
    const { markerKey, deadlines } = this.#options;
    const identity = { application_name: applicationName, "pg_replica.marker_key": markerKey };
    const settings = Object.entries({ ...sessionSettings, ...newerSessionSettings, ...identity }).flat();
    this.#channel.disconnect();
    this.#database = database;
    try {
      await this.#channel.request(["connect", database, ...settings], deadlines.connectMs);
    } catch (error) {
      this.#channel.disconnect();
      throw error;
    }
  }
}

const lockNotAvailable = "55P03";

/** A missing database is a FATAL error, with which the worker exits instead of replying. */
function hasExited(error: unknown): boolean {
  return error instanceof ServerError && error.code === "SERVER_UNREACHABLE";
}

/** Replaces $1, $2, ... outside string literals with literals, whose types PostgreSQL infers as it does for parameters. */
export function bindParameters(text: string, values: readonly unknown[]): string {
  return text.replace(/'[^']*'|\$(\d+)/g, (match, number: string | undefined) => {
    if (number === undefined) return match;
    const value = values[Number(number) - 1];
    if (value === undefined) throw new TypeError(`no value for parameter ${match}`);
    return value === null ? "NULL" : `E'${textOf(value).replace(/['\\]/g, "$&$&")}'`;
  });
}

function textOf(value: unknown): string {
  if (!Array.isArray(value)) return String(value);
  return `{${value.map((element) => (element === null ? "NULL" : `"${String(element).replace(/["\\]/g, "\\$&")}"`)).join(",")}}`;
}
