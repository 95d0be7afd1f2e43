/** PgBouncer's admin console. The user that runs PgBouncer needs no password on its Unix socket. */
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";

const answerTimeoutMs = 2000;
/** PgBouncer applies its timeouts three times a second. */
export const maintenanceMs = 450;
const pollMs = 20;

type Count =
  `cl_${"active" | "waiting"}` | `sv_${"active" | "idle" | "used" | "tested" | "login"}` | `maxwait${"" | "_us"}`;
export type Pool = Readonly<Record<"database" | "user" | "pool_mode", string> & Record<Count, string | number>>;

/** Version 1.24 has renamed reserve_pool. */
export type Database = { readonly name: string } & Readonly<
  Partial<Record<"pool_size" | "reserve_pool" | "reserve_pool_size" | "max_connections", string | number>>
>;

export type ServerConnection = Readonly<Record<"database" | "user" | "connect_time" | "request_time", string>>;

export function serverCount({ sv_active, sv_idle, sv_used, sv_tested }: Pool): number {
  return Number(sv_active) + Number(sv_idle) + Number(sv_used) + Number(sv_tested);
}

export class AdminConsole {
  readonly #config: pg.ClientConfig;
  #client: pg.Client | null = null;
  /** The default_pool_size that `finishLogins` has replaced. */
  #poolSize: number | null = null;

  constructor(directory: string, port: number) {
    this.#config = {
      host: directory,
      port,
      user: "pgbouncer",
      database: "pgbouncer",
      ssl: false,
      connectionTimeoutMillis: answerTimeoutMs,
      query_timeout: answerTimeoutMs,
    };
  }

  /** False once PgBouncer has exited. Its successor knows nothing of earlier commands. */
  get isConnected(): boolean {
    return this.#client !== null;
  }

  async connect(): Promise<void> {
    this.#client ??= await this.#open();
  }

  close(): void {
    void this.#client?.end();
    this.#client = null;
  }

  /**
   * PAUSE aborts server logins and records them as failed. After RESUME, PgBouncer would then disconnect clients until a
   * login has succeeded. So stop the pools from growing, until `resume` or `restorePoolSize`, and let the logins finish.
   * @returns false if a login is still running after `timeoutMs`
   */
  async finishLogins(timeoutMs: number): Promise<boolean> {
    this.#poolSize ??= Number((await this.settings()).default_pool_size);
    await this.#query("SET default_pool_size = 1");
    for (const untilMs = performance.now() + timeoutMs; ; await sleep(2)) {
      if ((await this.pools()).every((pool) => Number(pool.sv_login) === 0)) return true;
      if (performance.now() >= untilMs) return false;
    }
  }

  /** Undoes `finishLogins` without a reload, which would abort the logins too. */
  async restorePoolSize(): Promise<void> {
    if (this.#poolSize !== null) await this.#query(`SET default_pool_size = ${this.#poolSize}`);
    this.#poolSize = null;
  }

  /**
   * Resolves once no new transaction can start. PAUSE does not answer while transactions run, and version 1.18 cannot show
   * whether it is paused. It does reject a second PAUSE at once, which confirms the first.
   */
  async pause(): Promise<void> {
    const clients: pg.Client[] = [];
    try {
      clients.push(await this.#open());
      clients.push(await this.#open());
      await Promise.race(clients.map((client) => named("PAUSE", client.query("PAUSE")).catch(ignoring(/already/))));
    } finally {
      for (const client of clients) void client.end();
    }
  }

  /** Session pools never release their connections, so the server alone drains their transactions. */
  async isDrained(): Promise<boolean> {
    const isIdle = (pool: Pool) => Number(pool.sv_active) + Number(pool.sv_tested) === 0;
    return (await this.pools()).every((pool) => pool.pool_mode === "session" || isIdle(pool));
  }

  /**
   * Closes the server connections that are still in use, and their clients. Call it during a pause that began at `pausedAtMs`;
   * `resume` restores the settings. KILL would also disconnect the idle clients.
   * @returns the number of connections that were in use
   */
  async closeBusyServers(pausedAtMs: number): Promise<number> {
    const countBusy = async () => (await this.pools()).reduce((sum, pool) => sum + Number(pool.sv_active), 0);
    const busy = await countBusy();
    if (busy === 0) return 0;
    // Between their transactions, the connections of a session pool are closed only if they are marked as obsolete.
    await this.#query("RECONNECT");
    await this.#query("SET server_fast_close = 1");
    // Version 1.25 added transaction_timeout, which also ends a password lookup, and spares all waiting clients.
    const isRecent = "transaction_timeout" in (await this.settings());
    const setting = isRecent ? "transaction_timeout" : "query_timeout";
    // query_timeout applies to waiting clients too. The first round spares those that arrived during the pause.
    for (const timeoutMs of [() => (isRecent ? 1 : performance.now() - pausedAtMs + 5 * pollMs), () => 1]) {
      for (const untilMs = performance.now() + maintenanceMs; performance.now() < untilMs; await sleep(pollMs)) {
        if ((await countBusy()) === 0) return busy;
        await this.#query(`SET ${setting} = '${(timeoutMs() / 1000).toFixed(3)}'`);
      }
    }
    return busy;
  }

  /** Lasts until the next reload. The console is exempt. */
  async refuseClients(): Promise<void> {
    await this.#query("SET max_client_conn = 0");
  }

  /** Disconnects the clients that have waited this long for a server. After an error, `resume` restores the setting. */
  async expireWaiting(waitedMs: number): Promise<void> {
    const before = Number((await this.settings()).query_wait_timeout);
    if (before > 0 && before * 1000 <= waitedMs) return;
    await this.#query(`SET query_wait_timeout = '${(waitedMs / 1000).toFixed(3)}'`);
    await sleep(maintenanceMs);
    await this.#query(`SET query_wait_timeout = '${before}'`);
  }

  async settings(): Promise<Record<string, string>> {
    return Object.fromEntries((await this.#query("SHOW CONFIG")).rows.map((row) => [row.key, row.value ?? ""]));
  }

  /** Such as "1.18.0". */
  async version(): Promise<string> {
    return String((await this.#query("SHOW VERSION")).rows[0]?.version).replace("PgBouncer ", "");
  }

  async servers(): Promise<ServerConnection[]> {
    return (await this.#query("SHOW SERVERS")).rows;
  }

  /** The addresses of the servers on which clients have transactions or sessions. */
  async busyServers(): Promise<Array<{ readonly ip: string; readonly port: number }>> {
    const { rows } = await this.#query("SHOW SERVERS");
    return rows.flatMap(({ state, addr, port }) =>
      state === "active" && addr !== "unix" ? { ip: addr, port: Number(port) } : [],
    );
  }

  /** The databases that lead to this server under their own names. local.ini may define others. */
  async databasesAt({ host, port }: { readonly host: string; readonly port: number }): Promise<Database[]> {
    const { rows } = await this.#query("SHOW DATABASES");
    const isPlain = (row: pg.QueryResultRow) => row.name === row.database && !row.force_user;
    return rows.filter((row) => row.host === host && Number(row.port) === port && isPlain(row));
  }

  /** True if PgBouncer has loaded this target. */
  async isPointedAt({ hosts, port }: { readonly hosts: readonly string[]; readonly port: number }): Promise<boolean> {
    const { rows } = await this.#query("SHOW DATABASES");
    return rows.some((row) => hosts.includes(row.host) && Number(row.port) === port);
  }

  async pausedDatabases(): Promise<string[]> {
    return (await this.#query("SHOW DATABASES")).rows.flatMap(({ name, paused }) => (Number(paused) > 0 ? name : []));
  }

  /** PgBouncer exits without answering. */
  async shutDown(): Promise<void> {
    await this.#query("SHUTDOWN").catch(() => undefined);
    this.close();
  }

  /** RECONNECT has PgBouncer read the server's parameters again, such as server_version, which it reports to new clients. */
  async resume(): Promise<void> {
    this.#poolSize = null;
    try {
      await this.#query("RECONNECT");
      await this.#query("RELOAD");
    } finally {
      await this.#query("RESUME").catch(ignoring(/not paused/));
    }
  }

  /**
   * After a failed login to a server, PgBouncer tries again only when the next client arrives, and rejects that client. This sends
   * such clients to each database, until one gets as far as the password lookup. Never rejects.
   */
  async retryLogins(): Promise<void> {
    const databases = new Set((await this.pools().catch(() => [])).map(({ database }) => database));
    const arrive = async (database: string) => {
      const client = new pg.Client({ ...this.#config, database, user: "pgreplica_ping", password: "none" });
      await client.on("error", () => {}).connect();
      await client.end();
    };
    const retry = async (database: string) => {
      for (const untilMs = performance.now() + answerTimeoutMs; performance.now() < untilMs; await sleep(5 * pollMs))
        if (!/server login has been failing/.test(await arrive(database).then(() => "", String))) return;
    };
    await Promise.all([...databases].map(retry));
  }

  /** Without the console's own pool. */
  async pools(): Promise<Pool[]> {
    return (await this.#query("SHOW POOLS")).rows.filter(({ database }) => database !== "pgbouncer");
  }

  async #query(command: string): Promise<pg.QueryResult> {
    if (this.#client === null) throw new Error("PgBouncer closed the connection");
    return named(command, this.#client.query(command));
  }

  async #open(): Promise<pg.Client> {
    const client = new pg.Client(this.#config);
    client.on("error", () => {
      if (this.#client === client) this.close();
    });
    await named("a login", client.connect());
    return client;
  }
}

/** node-postgres does not say what has timed out. */
function named<T>(request: string, answer: Promise<T>): Promise<T> {
  return answer.catch((error: unknown) => {
    if (!(error instanceof Error) || !/^(Query read timeout|timeout expired)$/.test(error.message)) throw error;
    throw new Error(`its console did not answer ${request} within ${answerTimeoutMs / 1000} s`, { cause: error });
  });
}

function ignoring(message: RegExp): (error: unknown) => undefined {
  return (error) => {
    if (!(error instanceof pg.DatabaseError && message.test(error.message))) throw error;
  };
}
