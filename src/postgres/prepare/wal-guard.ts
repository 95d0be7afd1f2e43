/**
 * Gives a new or rewound data directory the primary's WAL guard slot. The agent would create it too late: a restartpoint during
 * the first replay removes WAL that users' slots need, and the server then refuses to read it until it is restarted.
 */
import { mkdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { walGuard } from "../../control/retention/slot-rules.js";
import { parseLsn } from "../../control/values/lsn.js";
import { fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";
import { oneRow, withConnection } from "../client/connection.js";
import { connected, type Source } from "./source.js";

const readSql = "SELECT pg_read_binary_file($1, 0, 8192, true) AS state";

/** Only logs a failure. If it turns out to matter, the agent reports that. */
export async function copyWalGuard(dsn: string, pgdata: string, log: (message: string) => void): Promise<void> {
  const slot = join("pg_replslot", walGuard);
  const options = { application_name: "pg_replica prepare", query_timeout: 5000, connectionTimeoutMillis: 5000 };
  try {
    const { state } = await withConnection(dsn, options, (client) =>
      oneRow<{ state: Buffer | null }>(client, readSql, [join(slot, "state")]),
    );
    if (state === null) return;
    // PostgreSQL removes a directory with this suffix at startup.
    const temporary = join(pgdata, `${slot}.tmp`);
    mkdirSync(temporary, { recursive: true, mode: 0o700 });
    replaceFileDurably(join(temporary, "state"), state);
    renameSync(temporary, join(pgdata, slot));
    fsyncDirectory(join(pgdata, "pg_replslot"));
  } catch (error) {
    log(`could not copy replication slot "${walGuard}": ${describeError(error)}`);
  }
}

/** The position from which the source retains WAL for slots and the archive, or null if it does not. */
export async function readGuardedLsn(source: Source): Promise<bigint | null> {
  const sql = "SELECT (SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = $1) AS lsn";
  const { lsn } = await connected(source, (client) => oneRow<{ lsn: string | null }>(client, sql, [walGuard]));
  return lsn === null ? null : parseLsn(lsn);
}
