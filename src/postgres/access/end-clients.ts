/** Counts and terminates client sessions of the local server. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { applicationName } from "./session-settings.js";
import type { Session } from "./types.js";

const pollMs = 2;

export async function countClients(session: Session): Promise<number> {
  const [row] = await session.query<{ clients: number }>(
    `SELECT count(*)::int AS clients FROM pg_stat_activity a
      WHERE a.backend_type = 'client backend' AND a.application_name <> $1`,
    [applicationName],
  );
  return row?.clients ?? 0;
}

/**
 * @param spared PIDs of the agent's own sessions, which are kept
 * @returns the number of sessions terminated
 */
export async function endReaders(session: Session, spared: readonly number[]): Promise<number> {
  // Select before terminating. In a single WHERE clause, PostgreSQL might evaluate the termination first as the
  // cheapest condition.
  const ended = await session.query<{ pid: number }>(
    `WITH chosen AS MATERIALIZED (
        SELECT a.pid FROM pg_stat_activity a
        WHERE a.backend_type = 'client backend' AND a.pid <> ALL ($1::int[])
          AND (a.backend_xmin IS NOT NULL OR a.xact_start IS NOT NULL))
      SELECT c.pid FROM chosen c WHERE pg_terminate_backend(c.pid)`,
    [spared],
  );
  return ended.length;
}

/**
 * Resolves when every backend in `abandoned` has exited. A stuck backend can resume at any time and run a stale
 * command, such as following a replaced primary.
 */
export async function endAbandoned(session: Session, abandoned: Set<number>, deadline: Deadline): Promise<void> {
  while (abandoned.size > 0) {
    const left = await session.query<{ pid: number }>(
      `SELECT a.pid, pg_terminate_backend(a.pid) FROM pg_stat_activity a
        WHERE a.pid = ANY ($1::int[]) AND a.application_name = $2`,
      [[...abandoned], applicationName],
    );
    for (const pid of abandoned) if (!left.some((row) => row.pid === pid)) abandoned.delete(pid);
    if (abandoned.size === 0) return;
    if (deadline.passed) {
      const pids = [...abandoned].join(", ");
      const message = `an earlier session of the agent is stuck and may still change the configuration (process ${pids})`;
      throw new ServerError("PLEDGE_NOT_PROVEN", message);
    }
    await sleep(pollMs);
  }
}
