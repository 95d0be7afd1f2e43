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

/** One query for each directory would be too slow over a long link, and one for all could outlast its timeout on a slow disk. */
const pathsPerQuery = 100;

interface Entry {
  readonly path: string;
  readonly isExtra: boolean;
}

/** An entry that can be read. A file has no `names`. */
interface Probed extends Entry {
  readonly names: readonly string[];
}

/** Searches PostgreSQL's own directories, except pg_wal. With `topLevel`, also probes the entries beside them. */
export async function findExtraFiles(client: pg.Client, topLevel: boolean): Promise<ExtraFiles> {
  const found: ExtraFiles = { readable: [], unreadable: [] };
  const { version, names } = await oneRow<{ version: string; names: string[] }>(
    client,
    `SELECT ${versionDirectorySql} AS version, ARRAY(SELECT pg_ls_dir('.', true, false)) AS names`,
  );
  const childrenOf = ({ path, names }: Probed): Entry[] =>
    names
      .filter((name) => (/^pg_tblspc\/\d+$/.test(path) ? name === version : name !== "lost+found" || topLevel))
      .map((name) => ({ path: `${path}/${name}`, isExtra: !isPostgresName(name) }));

  let level = (topLevel ? names : ownEntries).map((path) => ({ path, isExtra: !ownEntries.includes(path) }));
  while (level.length > 0) {
    const wanted = level.filter(({ path }) => isReadByBaseBackup(path));
    const probed = await probe(client, wanted, found.unreadable);
    const inside = probed.filter(({ path, isExtra }) => !isExtra || path.includes("/"));
    for (const { path, isExtra } of inside) if (isExtra) found.readable.push(path);
    level = inside.flatMap(childrenOf);
  }
  return found;
}

/** Empty files are left out, because SQL cannot tell one from a named pipe, and opening a pipe would block the backend. */
const probeSql = `
  SELECT path, is_extra AS "isExtra",
         ARRAY(SELECT name FROM pg_ls_dir(CASE WHEN isdir THEN path END, true, false) AS name
                WHERE lists_all OR name !~ $4) AS names,
         CASE WHEN NOT isdir THEN pg_read_binary_file(path, 0, 0, true) END
    FROM unnest($1::text[], $2::bool[], $3::bool[]) AS entry (path, is_extra, lists_all), pg_stat_file(path, true)
   WHERE isdir OR size > 0`;

/** One unreadable entry fails the whole query, so it is found by halving. Its path is added to `unreadable`. */
async function probe(client: pg.Client, entries: readonly Entry[], unreadable: string[]): Promise<Probed[]> {
  if (entries.length <= pathsPerQuery) {
    const paths = entries.map(({ path }) => path);
    const flags = [entries.map(({ isExtra }) => isExtra), paths.map((path) => hasSubdirectories.test(path))];
    try {
      return (await client.query<Probed>(probeSql, [paths, ...flags, postgresNamePattern])).rows;
    } catch (error) {
      if (!fileErrors.has(errorCode(error))) throw error;
    }
    if (entries.length <= 1) {
      unreadable.push(...paths);
      return [];
    }
  }
  const middle = Math.ceil(entries.length / 2);
  const first = await probe(client, entries.slice(0, middle), unreadable);
  return [...first, ...(await probe(client, entries.slice(middle), unreadable))];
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
