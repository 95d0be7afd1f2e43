/** PgBouncer's admin console. The user that runs PgBouncer needs no password on its Unix socket. */
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";

const answerTimeoutMs = 2000;
const loginWaitMs = 1000;

type Pool = Readonly<Record<"pool_mode" | "sv_active" | "sv_tested" | "sv_login", string | number>>;

export class AdminConsole {
  readonly #config: pg.ClientConfig;
  #client: pg.Client | null = null;

  constructor(directory: string, port: number) {
    this.#config = {
      ...{ host: directory, port, user: "pgbouncer", database: "pgbouncer", ssl: false },
      ...{ connectionTimeoutMillis: answerTimeoutMs, query_timeout: answerTimeoutMs },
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
   * login has succeeded. So stop the pools from growing, until `resume` reloads their size, and let the logins finish.
   */
  async finishLogins(): Promise<void> {
    await this.#query("SET default_pool_size = 1");
    const untilMs = performance.now() + loginWaitMs;
    while ((await this.#pools()).some((pool) => Number(pool.sv_login) > 0) && performance.now() < untilMs)
      await sleep(2);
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
      await Promise.race(clients.map((client) => client.query("PAUSE").catch(ignoring(/already/))));
    } finally {
      for (const client of clients) void client.end();
    }
  }

  /** Session pools never release their connections, so the server alone drains their transactions. */
  async isDrained(): Promise<boolean> {
    const isIdle = (pool: Pool) => Number(pool.sv_active) + Number(pool.sv_tested) === 0;
    return (await this.#pools()).every((pool) => pool.pool_mode === "session" || isIdle(pool));
  }

  async resume(): Promise<void> {
    try {
      await this.#query("RELOAD");
    } finally {
      await this.#query("RESUME").catch(ignoring(/not paused/));
    }
  }

  async #pools(): Promise<Pool[]> {
    return (await this.#query("SHOW POOLS")).rows;
  }

  async #query(command: string): Promise<pg.QueryResult> {
    if (this.#client === null) throw new Error("PgBouncer closed the connection");
    return this.#client.query(command);
  }

  async #open(): Promise<pg.Client> {
    const client = new pg.Client(this.#config);
    client.on("error", () => {
      if (this.#client === client) this.close();
    });
    await client.connect();
    return client;
  }
}

function ignoring(message: RegExp): (error: unknown) => void {
  return (error) => {
    if (!(error instanceof pg.DatabaseError && message.test(error.message))) throw error;
  };
}
