/**
 * Disconnects clients that wait for a server login which keeps failing, as for a database that does not exist. PgBouncer would
 * let them wait until query_wait_timeout, which is off because it also ends clients that are queued behind long queries.
 */
import type { AdminConsole, Pool } from "./console.js";

type Console = Pick<AdminConsole, "pools" | "pausedDatabases" | "disconnect" | "expireWaiting">;

const checkEveryMs = 250;
const patienceMs = 2000;
/** PgBouncer's default query_wait_timeout. */
const sharedPatienceSeconds = 120;

export class StrandedClients {
  readonly #console: Console;
  readonly #log: (text: string) => void;
  #failingSinceMs = new Map<string, number>();
  #checkedAtMs = Number.NEGATIVE_INFINITY;

  constructor(console: Console, log: (text: string) => void) {
    this.#console = console;
    this.#log = log;
  }

  /** Call after a pause, during which clients were meant to wait. */
  forget(): void {
    this.#failingSinceMs.clear();
  }

  async check(nowMs: number): Promise<void> {
    if (nowMs - this.#checkedAtMs < checkEveryMs) return;
    this.#checkedAtMs = nowMs;
    const pools = await this.#console.pools();
    const before = this.#failingSinceMs;
    this.#failingSinceMs = new Map();
    for (const pool of pools.filter(hasNoServer)) {
      const key = JSON.stringify([pool.database, pool.user]);
      // A login that is still running may be merely slow. One that has failed leaves a gap before the next.
      const isBetweenLogins = Number(pool.sv_login) === 0;
      const sinceMs = before.get(key) ?? (isBetweenLogins ? nowMs : undefined);
      if (sinceMs === undefined) continue;
      const isOver =
        isBetweenLogins && nowMs - sinceMs >= patienceMs && (await this.#end(pool, pools, nowMs - sinceMs));
      if (!isOver) this.#failingSinceMs.set(key, sinceMs);
    }
  }

  /** Version 1.18 can disconnect only all clients of a database, or all that have waited for some time. */
  async #end({ database, user }: Pool, pools: readonly Pool[], waitedMs: number): Promise<boolean> {
    if ((await this.#console.pausedDatabases()).includes(database)) return false;
    const hasOthers = pools.some(
      (pool) =>
        pool.database === database &&
        (Number(pool.cl_active) > 0 || (Number(pool.cl_waiting) > 0 && !this.#isFailing(pool, user))),
    );
    if (!hasOthers) {
      if (!(await this.#console.disconnect(database))) return false;
    } else if (waitedMs >= sharedPatienceSeconds * 1000) await this.#console.expireWaiting(sharedPatienceSeconds);
    else return false;
    this.#log(
      `disconnected the waiting clients, because role ${JSON.stringify(user)} cannot log in to database ${JSON.stringify(database)}; PgBouncer's log gives the reason`,
    );
    return true;
  }

  #isFailing(pool: Pool, user: string): boolean {
    return pool.user === user || (hasNoServer(pool) && Number(pool.sv_login) === 0);
  }
}

function hasNoServer(pool: Pool): boolean {
  const servers = [pool.sv_active, pool.sv_idle, pool.sv_used, pool.sv_tested];
  return Number(pool.cl_waiting) > 0 && servers.every((count) => Number(count) === 0);
}
