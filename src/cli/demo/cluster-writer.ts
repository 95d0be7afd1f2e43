/**
 * A client as applications are: knows all hosts, takes the one that lets it write, inserts one row after the other and
 * remembers which were acknowledged. For the demo, the tests and the benches.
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
   * Between two turns in which no server took the write. The default is for measuring: a few such clients keep two processors busy
   * with new connections, and the failover that they wait for takes longer.
   */
  readonly retryMs?: number;
  /** Bounds every attempt, so that a silent server can not hold the client: connect_timeout and tcp_user_timeout. */
  readonly attemptTimeoutMs?: number;
  /** A server that did not answer within that is asked aside until it does, and holds nobody up meanwhile. */
  readonly leavesSilent?: boolean;
  /** An SQL expression that each insert gives back, e.g. the fencing token it was made under. */
  readonly returning?: string;
  /** Instead of the insert; what it resolves with becomes `returned`. Throws NotCommitted when it has not asked for the commit. */
  readonly perform?: (client: pg.Client, id: number, server: string) => Promise<string | null>;
}

/** A transaction broke before its commit was sent: it is not there, whatever became of the connection. */
export class NotCommitted extends Error {
  override name = "NotCommitted";
}

/** Of a commit that was asked for: refused by the server, it is not there; cut off, nobody knows. */
export function isUnknownOutcome(error: unknown): boolean {
  if (error instanceof NotCommitted) return false;
  // 57P: the server ends the session, perhaps after the commit; 08007 says that it is not known.
  return !(error instanceof pg.DatabaseError) || /^(57P|08)/.test(error.code ?? "");
}

export interface Acknowledgement {
  readonly id: number;
  readonly server: string;
  /** performance.now() when the statement was sent and when its success arrived. */
  readonly sentMs: number;
  readonly ackedMs: number;
  /** What `returning` gave; null when nothing was asked for. */
  readonly returned: string | null;
}

export class ClusterWriter {
  readonly acknowledged: Acknowledgement[] = [];
  /** Sent, but the answer never came: they may or may not be there. */
  readonly indeterminate: number[] = [];
  readonly #options: WriterOptions;
  #nextId: number;
  #running: Promise<void> | null = null;
  #stopping = false;
  /** Why each server could not be used last; for messages of those who wait. */
  readonly problems = new Map<string, string>();
  /** By name, with the connection on which an answer is awaited. */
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

  /** In words, what the client sees at the moment. */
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
      // Nobody took the write: a moment later the cluster may have a primary again.
      if (!this.#stopping) await sleep(this.#options.retryMs ?? 2);
    }
  }

  async #useServer(server: WriterOptions["servers"][number]): Promise<void> {
    const timeoutMs = this.#options.attemptTimeoutMs ?? 1000;
    const client = new pg.Client({
      ...server.config,
      connectionTimeoutMillis: timeoutMs,
      query_timeout: timeoutMs,
      // Not one of the product's own names, which a server treats differently.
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
      // What target_session_attrs=read-write asks for.
      if (rows[0]?.read_only !== "off") throw new Error("the session is read-only");
      this.problems.delete(server.name);
      while (!this.#stopping && lost === null) {
        askedMs = performance.now();
        await this.#write(client, server.name);
      }
    } catch (error) {
      // A timer may be a moment early by this clock.
      const isSilent = performance.now() - askedMs > 0.9 * timeoutMs;
      if (this.#options.leavesSilent && isSilent) this.#askAside(server);
      this.problems.set(server.name, describeError(error));
    } finally {
      // A server that does not answer would not take leave either.
      const stream = (client as unknown as { connection: { stream: { destroy(): void } } }).connection.stream;
      stream.destroy();
    }
  }

  /** Any answer will do, and so will a refused connection: then it is no longer silent. */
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

/** One connection for one use. */
export async function withClient<T>(config: pg.ClientConfig, use: (client: pg.Client) => Promise<T>): Promise<T> {
  const client = new pg.Client({ connectionTimeoutMillis: 5000, query_timeout: 30_000, ...config });
  // A connection that breaks makes its query fail; without a listener it would end the process as well.
  client.on("error", () => {});
  await client.connect();
  try {
    return await use(client);
  } finally {
    await client.end().catch(() => {});
  }
}
