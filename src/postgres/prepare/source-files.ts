/** Finds out which files of the source can be read, and limits pg_rewind to those that belong to the database. */
import type pg from "pg";
import { errorCode } from "../../storage/errors.js";
import { oneRow } from "../client/connection.js";
import { ownEntries } from "../directory/entries.js";
import { isPostgresName, postgresNamePattern } from "../directory/strays.js";
import { isReadByBaseBackup } from "./clone-obstacles.js";

/** Entries that PostgreSQL itself did not name, relative to the data directory. Readable ones may be an extension's. */
export interface ExtraFiles {
  readonly readable: string[];
  readonly unreadable: string[];
}

/** Directories in which an entry named by PostgreSQL is again a directory. */
const hasSubdirectories = /^(base|pg_logical|pg_multixact|pg_tblspc(\/\d+(\/PG_\d+_\d+)?)?)$/;
/** SQLSTATEs for EACCES, for a wrong file type, and for other file errors such as a loop of links. */
const fileErrors: ReadonlySet<string | null> = new Set(["42501", "42809", "XX000"]);

/** Searches PostgreSQL's own directories, except pg_wal. With `topLevel`, also probes the entries beside them. */
export async function findExtraFiles(client: pg.Client, topLevel: boolean): Promise<ExtraFiles> {
  const found: ExtraFiles = { readable: [], unreadable: [] };
  const { version } = await oneRow<{ version: string }>(client, `SELECT ${versionDirectorySql} AS version`);

  async function list(directory: string): Promise<string[]> {
    const sql = "SELECT name FROM pg_ls_dir($1, true, false) AS name WHERE $2 OR name !~ $3";
    const values = [directory, hasSubdirectories.test(directory), postgresNamePattern];
    return (await client.query<{ name: string }>(sql, values)).rows.map(({ name }) => name);
  }

  async function visit(path: string, isExtra: boolean): Promise<void> {
    if (!isReadByBaseBackup(path)) return;
    let names: string[] = [];
    try {
      const sql = "SELECT isdir, size > 0 AS filled FROM pg_stat_file($1, true)";
      const { isdir, filled } = await oneRow<{ isdir: boolean | null; filled: boolean | null }>(client, sql, [path]);
      if (isdir) names = await list(path);
      else if (filled) await client.query("SELECT pg_read_binary_file($1, 0, 0, true)", [path]);
      // SQL cannot tell an empty file from a named pipe, and opening a pipe would block the backend.
      else return;
    } catch (error) {
      if (!fileErrors.has(errorCode(error))) throw error;
      found.unreadable.push(path);
      return;
    }
    if (isExtra && !path.includes("/")) return;
    if (isExtra) found.readable.push(path);
    const isTablespace = /^pg_tblspc\/\d+$/.test(path);
    for (const name of names) {
      if (isTablespace ? name === version : name !== "lost+found" || topLevel) {
        await visit(`${path}/${name}`, !isPostgresName(name));
      }
    }
  }

  for (const name of topLevel ? await list(".") : ownEntries) await visit(name, !ownEntries.includes(name));
  return found;
}

/** The name of this server's directory within a tablespace. */
export const versionDirectorySql = `(SELECT format('PG_%s_%s', current_setting('server_version_num')::int / 10000,
  catalog_version_no) FROM pg_control_system())`;

/**
 * Returns a function that replaces the query with which pg_rewind lists the source's files, and leaves other queries
 * alone. The original fails on the first unreadable directory and includes logs, configuration and every WAL segment.
 */
export function replaceFileList(extraPaths: readonly string[]): (sql: string) => string {
  // Hexadecimal keeps the query ASCII and independent of the session's encoding and quoting rules.
  const array = (texts: readonly string[]) =>
    `ARRAY[${texts.map((text) => `convert_from(decode('${Buffer.from(text).toString("hex")}', 'hex'), 'UTF8')`)}]::text[]`;
  const replacement = `
    WITH RECURSIVE tree (path, size, isdir) AS (
      SELECT path, size, isdir FROM unnest(${array(ownEntries)}) AS path, pg_stat_file(path, true)
      UNION ALL
      SELECT child.path, size, isdir
        FROM (SELECT path FROM tree WHERE isdir OFFSET 0) AS parent,
             LATERAL (
               SELECT parent.path || '/' || name AS path FROM pg_ls_dir(parent.path, true, false) AS name
                WHERE CASE WHEN parent.path ~ '^pg_tblspc/[0-9]+$' THEN name = ${versionDirectorySql}
                           WHEN parent.path = 'pg_wal' THEN name ~ '^(archive_status|summaries|[0-9A-F]{8}[.]history)$'
                           WHEN name ~ '${postgresNamePattern}' THEN true
                           ELSE parent.path || '/' || name = ANY (${array(extraPaths)}) END
               OFFSET 0) AS child,
             pg_stat_file(child.path, true)
    )
    SELECT path, size, isdir, CASE WHEN pg_tablespace_location(oid) <> path THEN pg_tablespace_location(oid) END
      FROM tree LEFT JOIN pg_tablespace ON path = 'pg_tblspc/' || oid
     WHERE size IS NOT NULL ORDER BY path COLLATE "C"`;
  return (sql) => (/^\s*WITH RECURSIVE files \(/.test(sql) ? replacement : sql);
}
