/** Checks that a base backup of a server can succeed. */

import { randomBytes } from "node:crypto";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import { errorCode } from "../../storage/errors.js";
import { awaitedCheckpoint } from "../client/awaited-checkpoint.js";
import { oneRow, withConnection } from "../client/connection.js";
import { withParameters } from "../client/conninfo.js";
import { cloneLabel } from "../formats/wal-chain.js";
import { DamagedPagesError, runTool, ToolError, type ToolOptions, toolConnection } from "../server/tools.js";
import { findExtraFiles } from "./source-files.js";

const sqlOptions = { application_name: "pg_replica prepare", query_timeout: 5000 };
const replicationOptions = { ...sqlOptions, replication: "true" };

export interface CloneCheck {
  /** False while this node may still be streaming: stopping it frees one of the two walsenders that a clone uses. */
  readonly isStopped: boolean;
  /** Also look for unreadable files. This reports a link to an unreadable file too, which a base backup would skip. */
  readonly files: boolean;
}

/** A quick check of the replication login, free walsenders and a free slot. Returns the first obstacle, or null. */
export async function whyNotClonable(dsn: string, check: CloneCheck): Promise<string | null> {
  try {
    await withConnection(dsn, replicationOptions, (client) =>
      check.isStopped ? withConnection(dsn, replicationOptions, trySlot) : trySlot(client),
    );
    const unreadable = check.files ? await withConnection(dsn, sqlOptions, findUnreadable) : [];
    if (unreadable.length === 0) return null;
    const names = unreadable.slice(0, 5).map((path) => JSON.stringify(path));
    return `its server cannot read ${names.join(", ")} in its data directory`;
  } catch (error) {
    return describeError(error);
  }
}

async function trySlot(client: pg.Client): Promise<void> {
  const name = `copy_check_${randomBytes(6).toString("hex")}`;
  await client.query(`CREATE_REPLICATION_SLOT ${name} TEMPORARY PHYSICAL`);
  await client.query(`DROP_REPLICATION_SLOT ${name}`);
}

async function findUnreadable(client: pg.Client): Promise<string[]> {
  try {
    await client.query(
      "SELECT pg_ls_dir('.', true, false), pg_stat_file('.', true), pg_read_binary_file('PG_VERSION', 0, 0, true)",
    );
  } catch (error) {
    // A role that may not call the file functions can still take a base backup.
    if (errorCode(error) === "42501") return [];
    throw error;
  }
  return (await findExtraFiles(client, true)).unreadable;
}

/**
 * Takes a complete base backup and discards it. From PostgreSQL 15 on, the data does not leave the source.
 * @param acceptsDamage see `BaseBackup.acceptsDamage`
 */
export async function runTrialBackup(
  tool: ToolOptions,
  sourceDsn: string,
  major: number,
  maxRateKb: number,
  acceptsDamage = false,
): Promise<void> {
  const common = [`LABEL '${cloneLabel}'`, ...(maxRateKb > 0 ? [`MAX_RATE ${maxRateKb}`] : [])];
  const options =
    major >= 15
      ? `(${["TARGET 'blackhole'", "CHECKPOINT 'fast'", "WAIT false", `VERIFY_CHECKSUMS ${!acceptsDamage}`, ...common].join(", ")})`
      : ["FAST", "NOWAIT", ...(acceptsDamage ? ["NOVERIFY_CHECKSUMS"] : []), ...common].join(" ");
  // pg_basebackup cannot discard its output before version 15, and waits for the WAL archive when it does.
  const conninfo = withParameters(sourceDsn, { replication: "true", dbname: "replication" });
  const { dsn, environment } = toolConnection(conninfo, "pg_replica clone");
  // psql counts even a successful BASE_BACKUP as failed. The second command sets the exit status and shows that the
  // connection has lasted; errors are recognized by their SQLSTATE, which does not depend on the server's language.
  const commands = ["-c", `BASE_BACKUP ${options}`, "-c", "IDENTIFY_SYSTEM"];
  const args = [
    "--no-psqlrc",
    "--no-password",
    "--output=/dev/null",
    "--set=VERBOSITY=verbose",
    "-d",
    dsn,
    ...commands,
  ];
  const remoteProgress = async () =>
    (await awaitedCheckpoint(sourceDsn, "pg_replica clone")) ?? backupProgressOn(sourceDsn);
  const lines = await runTool({ ...tool, tool: "psql", args, environment, remoteProgress });
  const error = lines.find((line) => /: {2}(?!0[01])[0-9A-Z]{5}: /.test(line));
  if (error?.includes(":  XX001: ")) throw new DamagedPagesError(lines);
  if (error !== undefined) throw new ToolError("TOOL_FAILED", "psql", `the trial backup failed: ${error}`, lines);
}

const progressSql = `
SELECT string_agg(concat_ws(' ', pid, phase, backup_streamed), ',' ORDER BY pid) AS progress
FROM pg_stat_progress_basebackup JOIN pg_stat_activity USING (pid) WHERE application_name = 'pg_replica clone'`;

/** Returns a text that changes with any progress, or null if there is no backup or no answer. */
function backupProgressOn(dsn: string): Promise<string | null> {
  const options = { application_name: "pg_replica prepare", query_timeout: 5000, connectionTimeoutMillis: 5000 };
  return withConnection(dsn, options, (client) => oneRow<{ progress: string | null }>(client, progressSql)).then(
    ({ progress }) => progress,
    () => null,
  );
}
