/** Makes the present moment recoverable. */
import { setTimeout as sleep } from "node:timers/promises";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { Deadline } from "../../../postgres/deadline.js";
import { BackupError } from "../state/errors.js";

const stallLimitMs = 60_000;

const queueSql = `
SELECT count(*)::int AS files FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND left(name, 24) <= $1 COLLATE "C"`;

/**
 * Commits a transaction, because recovery recognizes a time only by a later commit, and waits until that is archived.
 * @param dsn a superuser's connection to the primary
 * @throws BackupError if the archiver makes no progress for a minute
 */
export function archiveNow(dsn: string): Promise<void> {
  return withConnection(dsn, { query_timeout: stallLimitMs }, async (client) => {
    await client.query("SET synchronous_commit = local");
    await client.query("SELECT pg_current_xact_id()");
    const { name } = await oneRow<{ name: string }>(client, "SELECT pg_walfile_name(pg_switch_wal()) AS name");
    let [deadline, before] = [new Deadline(stallLimitMs), Number.POSITIVE_INFINITY];
    for (; ; await sleep(50)) {
      const { files } = await oneRow<{ files: number }>(client, queueSql, [name]);
      if (files === 0) return;
      if (files < before) [deadline, before] = [new Deadline(stallLimitMs), files];
      if (deadline.passed) {
        throw new BackupError("backup-failed", `the primary has not archived ${name}`, "See its server log.");
      }
    }
  });
}
