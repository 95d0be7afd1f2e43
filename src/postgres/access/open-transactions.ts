/** The client transactions that a draining switchover waits for. */
import { applicationName } from "./session-settings.js";
import type { Session } from "./types.js";

export type OpenTransaction = {
  readonly pid: number;
  readonly user: string;
  readonly database: string;
  readonly application: string;
  readonly state: string;
  readonly seconds: number;
};

/**
 * Oldest first. Transactions held by extension/fence/arrivals.c show the wait event "Promote", and have executed nothing. With
 * track_activities off, only a transaction ID or a snapshot reveals a transaction.
 */
export function openTransactions(session: Session): Promise<OpenTransaction[]> {
  return session.query<OpenTransaction>(
    `SELECT a.pid, a.usename AS "user", a.datname AS database, a.application_name AS application, a.state,
            coalesce(extract(epoch FROM now() - coalesce(a.xact_start, a.state_change)), 0)::int AS seconds
       FROM pg_stat_activity a
      WHERE a.backend_type = 'client backend' AND a.application_name <> $1 AND a.wait_event IS DISTINCT FROM 'Promote'
        AND CASE a.state WHEN 'disabled' THEN a.backend_xid IS NOT NULL OR a.backend_xmin IS NOT NULL
                         ELSE a.state NOT IN ('idle', 'starting') END
      ORDER BY seconds DESC, a.pid`,
    [applicationName],
  );
}
