/**
 * A client that behaves like an application: it finds the writable host, inserts rows one at a time and records which
 * were acknowledged. The demo, tests and benchmarks use it.
 */

import { connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { describeError } from "../../control/errors.js";
import { sslRequest } from "../../postgres/client/connection-probe.js";

export interface WriterOptions {
  /** Connection string of each server, in the order in which they are tried. */
  readonly servers: ReadonlyArray<{ readonly name: string; readonly config: pg.ClientConfig }>;
  /** (id bigint primary key, ...) made by `prepareTable`. */
  readonly table: string;
  /** First id; ids count up from here. */
  readonly firstId?: number;
  readonly pauseMs?: number;
  /**
   * The delay after no server accepted the write. The default suits measurements, but a few such clients saturate two
   * CPUs with new connections and slow down the failover.
   */
  readonly retryMs?: number;
  /**
   * Limits each attempt, like connect_timeout and tcp_user_timeout, so that a silent server cannot block the client.
   */
  readonly attemptTimeoutMs?: number;
  /** If true, a server that timed out is skipped and probed in the background until it responds. */
  readonly leavesSilent?: boolean;
  /** An SQL expression for each insert to return, such as the current fencing token. */
  readonly returning?: string;
  /**
   * Replaces the insert; its result becomes `returned`. It must throw NotCommitted if it fails before sending the
   * commit.
   */
  readonly perform?: (client: pg.Client, id: number, server: string) => Promise<string | null>;
}

/** The transaction failed before its commit was sent, so it is certainly not committed. */
export class NotCommitted extends Error {
  override name = "NotCommitted";
}

/**
 * Classifies a failed commit. One that the server rejected did not happen; after a lost connection the outcome is
 * unknown.
 */
export function isUnknownOutcome(error: unknown): boolean {
  if (error instanceof NotCommitted) return false;
  // Class 57P means that the server ended the session, possibly after the commit. 08007 means that the outcome is
  // unknown.
  return !(error instanceof pg.DatabaseError) || /^(57P|08)/.test(error.code ?? "");
}

export interface Acknowledgement {
  readonly id: number;
  readonly server: string;
  /** performance.now() when the statement was sent and when its success arrived. */
  readonly sentMs: number;
  readonly ackedMs: number;
  /** The value of `returning`, or null if it was not set. */
  readonly returned: string | null;
}

export class ClusterWriter {
  readonly acknowledged: Acknowledgement[] = [];
  /** Rows that were sent but never acknowledged, and may or may not be committed. */
  readonly indeterminate: number[] = [];
  readonly #options: WriterOptions;
  #nextId: number;
  #running: Promise<void> | null = null;
  #stopping = false;
  /** The last error from each server, for timeout messages. */
  readonly problems = new Map<string, string>();
  /** The probe connection to each silent server, by name. */
  readonly #silent = new Map<string, Socket>();

  constructor(options: WriterOptions) {
    this.#options = options;
    this.#nextId = options.firstId ?? 1;
  }

  start(): void {
    this.#stopping = false;
    this.#running ??= this.#run();
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
    for (const socket of this.#silent.values()) socket.destroy();
    this.#running = null;
  }

  get last(): Acknowledgement | undefined {
    return this.acknowledged.at(-1);
  }

  /** Describes the client's current state. */
  describe(): string {
    const seen = [...this.problems].map(([server, why]) => `${server}: ${why}`).join("; ");
    return `${this.acknowledged.length} acknowledged so far${seen === "" ? "" : `; ${seen}`}`;
  }

  async #run(): Promise<void> {
    while (!this.#stopping) {
      for (const server of this.#options.servers) {
        if (this.#stopping) break;
        if (!this.#silent.has(server.name)) await this.#useServer(server);
      }
      // No server accepted the write. The cluster may have a primary again shortly.
      if (!this.#stopping) await sleep(this.#options.retryMs ?? 2);
    }
  }

  async #useServer(server: WriterOptions["servers"][number]): Promise<void> {
    const timeoutMs = this.#options.attemptTimeoutMs ?? 1000;
    const client = new pg.Client({
      ...server.config,
      connectionTimeoutMillis: timeoutMs,
      query_timeout: timeoutMs,
      // Avoid the product's own application names, which servers treat specially.
      application_name: "cluster writer",
    });
    let lost: Error | null = null;
    let askedMs = performance.now();
    client.on("error", (error) => {
      lost = error;
    });
    try {
      await client.connect();
      askedMs = performance.now();
      const { rows } = await client.query<{ read_only: string }>(
        "SELECT current_setting('transaction_read_only') AS read_only",
      );
      // This is the check that target_session_attrs=read-write performs.
      if (rows[0]?.read_only !== "off") throw new Error("the session is read-only");
      this.problems.delete(server.name);
      while (!this.#stopping && lost === null) {
        askedMs = performance.now();
        await this.#write(client, server.name);
      }
    } catch (error) {
      // A timer can fire slightly early according to this clock.
      const isSilent = performance.now() - askedMs > 0.9 * timeoutMs;
      if (this.#options.leavesSilent && isSilent) this.#askAside(server);
      this.problems.set(server.name, describeError(error));
    } finally {
      // An unresponsive server would not complete a graceful disconnect either.
      client.connection.stream.destroy();
    }
  }

  /** Probes a silent server. Any response, even a refused connection, ends its silence. */
  #askAside({ name, config }: WriterOptions["servers"][number]): void {
    const socket = connect({ host: config.host ?? "localhost", port: config.port ?? 5432 });
    this.#silent.set(name, socket);
    socket.on("connect", () => socket.write(sslRequest));
    socket.on("data", () => socket.destroy());
    socket.on("error", () => {});
    socket.on("close", () => this.#silent.delete(name));
  }

  async #write(client: pg.Client, server: string): Promise<void> {
    const id = this.#nextId++;
    const perform = this.#options.perform ?? this.#insert;
    const sentMs = performance.now();
    let returned: string | null;
    try {
      returned = await perform(client, id, server);
    } catch (error) {
      if (isUnknownOutcome(error)) this.indeterminate.push(id);
      throw error;
    }
    this.acknowledged.push({ id, server, sentMs, ackedMs: performance.now(), returned });
    if (this.#options.pauseMs) await sleep(this.#options.pauseMs);
  }

  readonly #insert = async (client: pg.Client, id: number): Promise<string | null> => {
    const { table, returning = "NULL" } = this.#options;
    const insert = `INSERT INTO ${table} (id) VALUES ($1) RETURNING (${returning})::text AS returned`;
    const { rows } = await client.query<{ returned: string | null }>(insert, [id]);
    return rows[0]?.returned ?? null;
  };
}

export async function prepareTable(config: pg.ClientConfig, table: string): Promise<void> {
  await withClient(config, (client) =>
    client.query(`CREATE TABLE ${table} (id bigint PRIMARY KEY, at timestamptz NOT NULL DEFAULT clock_timestamp())`),
  );
}

/** Runs `use` on a temporary connection. */
export async function withClient<T>(config: pg.ClientConfig, use: (client: pg.Client) => Promise<T>): Promise<T> {
  const { connectionTimeoutMillis = 5000 } = config;
  const client = new pg.Client({ query_timeout: 30_000, ...config, connectionTimeoutMillis });
  // A broken connection fails its query. Without a listener, it would also crash the process.
  client.on("error", () => {});
  await client.connect();
  try {
    return await use(client);
  } finally {
    // A host that fails after it has acknowledged the goodbye never closes its side, and TCP would wait for ever.
    const limit = setTimeout(() => client.connection.stream.destroy(), connectionTimeoutMillis);
    await client.end().catch(() => {});
    clearTimeout(limit);
  }
}
