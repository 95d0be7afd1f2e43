/** Asks a server how far the base backups that pg_replica takes of it have come. */
import { oneRow, withConnection } from "../client/connection.js";

const sql = `
SELECT string_agg(concat_ws(' ', pid, phase, backup_streamed), ',' ORDER BY pid) AS progress
FROM pg_stat_progress_basebackup JOIN pg_stat_activity USING (pid) WHERE application_name = 'pg_replica clone'`;

/** Returns a text that changes with any progress, or null if there is no backup or no answer. */
export function backupProgressOn(dsn: string): Promise<string | null> {
  const options = { application_name: "pg_replica prepare", query_timeout: 5000, connectionTimeoutMillis: 5000 };
  return withConnection(dsn, options, (client) => oneRow<{ progress: string | null }>(client, sql)).then(
    ({ progress }) => progress,
    () => null,
  );
}
