/** Runs SQL in the extension's SQL worker (extension/worker_sql.c), which needs no login and no connection slot. */

import { Queue } from "../../storage/queue.js";
import { databaseOf } from "../client/conninfo.js";
import { applicationName, newerSessionSettings, roleOf, sessionSettings } from "./session-settings.js";
import type { AccessOptions, Row, Session, Statements } from "./types.js";
import { WorkerChannel } from "./worker-channel.js";

export class WorkerSession implements Session {
  readonly #options: AccessOptions;
  readonly #channel: WorkerChannel;
  readonly #queue = new Queue();
  #database = "";

  constructor(socketName: string, options: AccessOptions) {
    this.#options = options;
    this.#channel = new WorkerChannel("SQL worker", socketName);
  }

  query<T extends Row>(text: string, values?: readonly unknown[], deadlineMs?: number): Promise<T[]> {
    return this.run((statements) => statements.query<T>(text, values, deadlineMs));
  }

  run<T>(task: (statements: Statements) => Promise<T>): Promise<T> {
    return this.#queue.run(() => task({ query: this.#query }));
  }

  queryAuthFile<T extends Row>(path: string, text: string): Promise<T[]> {
    return this.#queue.run(() => this.#request<T>("query-auth-file", [text, path]));
  }

  close(): void {
    this.#channel.close();
  }

  readonly #query = async <T>(text: string, values: readonly unknown[] = [], deadlineMs?: number): Promise<T[]> =>
    this.#request<T>("query", [bindParameters(text, values)], deadlineMs);

  async #request<T>(command: string, words: readonly string[], deadlineMs?: number): Promise<T[]> {
    const dsn = this.#options.dsn();
    const database = databaseOf(dsn);
    if (!this.#channel.isConnected || database !== this.#database) await this.#connect(database);
    const request = [command, roleOf(dsn), ...words];
    return this.#channel.request<T[]>(request, deadlineMs ?? this.#options.deadlines.queryMs);
  }

  async #connect(database: string): Promise<void> {
    const { markerKey, deadlines } = this.#options;
    const identity = { application_name: applicationName, "pg_replica.marker_key": markerKey };
    const settings = Object.entries({ ...sessionSettings, ...newerSessionSettings, ...identity }).flat();
    this.#channel.disconnect();
    this.#database = "";
    await this.#channel.request(["connect", database, ...settings], deadlines.connectMs);
    this.#database = database;
  }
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
  return `{${value.map((one) => (one === null ? "NULL" : `"${String(one).replace(/["\\]/g, "\\$&")}"`)).join(",")}}`;
}
