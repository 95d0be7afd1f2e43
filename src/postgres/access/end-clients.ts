/** Client sessions of the local server: counting and ending them. */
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
 * @param spared process ids of sessions that stay: the agent's own
 * @returns how many sessions were ended
 */
export async function endReaders(session: Session, spared: readonly number[]): Promise<number> {
  // Chosen first, ended then: of conditions side by side PostgreSQL evaluates the cheapest first, which may be the end.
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
 * A backend that was given up while it hung may go on at any time, with an order that is an old one by then: to follow a primary
 * that was replaced, for example. Resolves when none of `abandoned` is left.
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
