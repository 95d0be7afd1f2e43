/**
 * Disconnects clients that wait for a server login which keeps failing, as for a database that does not exist. PgBouncer would
 * let them wait until query_wait_timeout, which is off because it also ends clients that are queued behind long queries.
 *
 * After a failed login, PgBouncer also rejects the pool's next client, however much later it comes. So such pools are dropped.
 */
import { type AdminConsole, maintenanceMs, type Pool, serverCount } from "./console.js";

type Console = Pick<AdminConsole, "pools" | "pausedDatabases" | "hasClientLogins" | "dropPools" | "expireWaiting">;

const checkEveryMs = 250;
const timeoutMs = 2000;
/** PgBouncer's default query_wait_timeout. */
const sharedTimeoutMs = 120_000;

export class WaitingClients {
  readonly #console: Console;
  readonly #log: (text: string) => void;
  #failingSinceMs = new Map<string, number>();
  /** The pools whose last server login may have failed. */
  #failed = new Set<string>();
  #pools: readonly Pool[] | null = null;
  #checkedAtMs = Number.NEGATIVE_INFINITY;

  constructor(console: Console, log: (text: string) => void) {
    this.#console = console;
    this.#log = log;
  }

  /** Call after a pause, during which clients were meant to wait. */
  forget(): void {
    this.#failingSinceMs.clear();
  }

  /** As of the last check. */
  get pools(): readonly Pool[] {
    return this.#pools ?? [];
  }

  /** Call when the server may have failed, because the clients that wait for it now may have left by the next check. */
  async readPools(): Promise<void> {
    const known = this.#pools?.map(keyOf);
    this.#pools = await this.#console.pools();
    // A new pool logs in at once. Later versions than 1.18 disconnect its clients as soon as the server refuses.
    const mayHaveFailed = (pool: Pool) =>
      hasNoServer(pool) || this.#failed.has(keyOf(pool)) || known?.includes(keyOf(pool)) === false;
    this.#failed = new Set(this.#pools.filter((pool) => serverCount(pool) === 0 && mayHaveFailed(pool)).map(keyOf));
  }

  async check(nowMs: number): Promise<void> {
    if (nowMs - this.#checkedAtMs < checkEveryMs) return;
    this.#checkedAtMs = nowMs;
    const paused = this.#failed.size > 0 ? await this.#console.pausedDatabases() : null;
    // KILL would free the pool of a client that is logging in. One that finishes after this question appears in the pools.
    const mayDrop = paused !== null && !(await this.#console.hasClientLogins());
    await this.readPools();
    const before = this.#failingSinceMs;
    this.#failingSinceMs = new Map();
    // A login that is still running may be merely slow. One that has failed leaves a gap before the next.
    const isBetweenLogins = (pool: Pool) => Number(pool.sv_login) === 0;
    for (const pool of this.pools.filter(hasNoServer)) {
      const sinceMs = before.get(keyOf(pool)) ?? (isBetweenLogins(pool) ? nowMs : undefined);
      if (sinceMs !== undefined) this.#failingSinceMs.set(keyOf(pool), sinceMs);
    }
    if (paused === null) return;
    for (const pool of this.pools.filter((one) => isBetweenLogins(one) && !paused.includes(one.database))) {
      // Both actions outdate the figures.
      const isUnused = () => this.pools.every((one) => one.database !== pool.database || isEmpty(one));
      if (mayDrop && this.#failed.has(keyOf(pool)) && isUnused()) return this.#console.dropPools(pool.database);
      const waitedMs = nowMs - (this.#failingSinceMs.get(keyOf(pool)) ?? nowMs);
      if (waitedMs >= timeoutMs && (await this.#expire(pool, waitedMs))) return;
    }
  }

  /** The timeout applies to all pools, so it must be longer than any wait in one that works. Idle clients stay. */
  async #expire(pool: Pool, waitedMs: number): Promise<boolean> {
    const working = this.pools.filter((one) => !this.#failingSinceMs.has(keyOf(one)));
    const sparesOthers = working.every((one) => longestWaitMs(one) + 2 * maintenanceMs < waitedMs);
    if (!sparesOthers && waitedMs < sharedTimeoutMs) return false;
    await this.#console.expireWaiting(Math.min(waitedMs, sharedTimeoutMs));
    this.#failingSinceMs.delete(keyOf(pool));
    this.#log(
      `disconnected the waiting clients, because role ${JSON.stringify(pool.user)} cannot log in to database ${JSON.stringify(pool.database)}; PgBouncer's log gives the reason`,
    );
    return true;
  }
}

function isEmpty(pool: Pool): boolean {
  return Number(pool.cl_active) + Number(pool.cl_waiting) + Number(pool.sv_login) + serverCount(pool) === 0;
}

function keyOf({ database, user }: Pool): string {
  return JSON.stringify([database, user]);
}

export function hasNoServer(pool: Pool): boolean {
  return Number(pool.cl_waiting) > 0 && serverCount(pool) === 0;
}

/** PgBouncer does not show the wait of a client that is still logging in. */
function longestWaitMs({ cl_waiting, maxwait, maxwait_us }: Pool): number {
  if (Number(cl_waiting) === 0) return 0;
  return Number(maxwait) * 1000 + Number(maxwait_us) / 1000 || Number.POSITIVE_INFINITY;
}
