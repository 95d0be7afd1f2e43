/**
 * Measures unlogged tables and sequences by their files, which covers every database without connecting to any. Only their
 * names and owners need the catalogs.
 */
import type { Dirent } from "node:fs";
import { open, stat } from "node:fs/promises";
import { basename, join, relative } from "node:path";
import { readBytes } from "../../storage/limited-read.js";
import { entries, entriesSync } from "../../storage/walk.js";
import type { ServerAccess } from "../access/types.js";
import { databaseDirectories, orIfMissing } from "../directory/databases.js";

export interface UnloggedFile {
  /** The main fork, as pg_relation_filepath() names it. */
  readonly path: string;
  readonly databaseOid: number;
  /** Always current. A sequence has one page on a primary, whether or not it has advanced. */
  readonly bytes: number;
  /**
   * True for a sequence whose file has the value to which recovery would reset it. That proves nothing while the server runs,
   * because only a shutdown is sure to write unlogged buffers.
   */
  readonly looksUnused: boolean;
}

export type UnloggedRelation = {
  readonly path: string;
  /** With its database and schema. A TOAST table has the name of its table. */
  readonly name: string;
  /** True for a sequence that belongs to a column of an unlogged table. */
  readonly isOwnedSequence: boolean;
};

/** What the catalogs say about the files, by path. A file that is missing here counts as data unless it is empty. */
export type UnloggedCatalog = ReadonlyMap<string, UnloggedRelation>;

export interface UnloggedSurvey {
  /** False if there is no unlogged table or sequence, not even an empty one. */
  readonly hasRelations: boolean;
  readonly data: readonly UnloggedFile[];
  readonly catalog: UnloggedCatalog;
}

/** The special space at the end of a sequence's only page: SEQ_MAGIC in the machine's byte order, padded to eight bytes. */
const sequenceMagic = Buffer.from(Uint32Array.of(0x1717, 0).buffer);

/** A page's header has its LSN and checksum, which differ between copies of the same content. */
const pageHeaderBytes = 24;

/**
 * Lists the tables and sequences, also on a standby. It reads only the names of all other files.
 * @param mayBlock for a stopped server, outside the agent. It reads the names several times as fast.
 */
export async function unloggedFiles(pgdata: string, { mayBlock = false } = {}): Promise<UnloggedFile[]> {
  const files: UnloggedFile[] = [];
  for (const directory of await databaseDirectories(pgdata)) {
    const candidates = mayBlock
      ? entriesSync(directory).filter(isInitFork)
      : await entries(directory).catch(orIfMissing([]));
    for await (const entry of candidates) {
      if (!isInitFork(entry)) continue;
      const kind = await kindOf(join(directory, entry.name)).catch(orIfMissing(null));
      if (kind === null || kind === "index") continue;
      const path = join(directory, entry.name.replace("_init", ""));
      files.push({
        path: relative(pgdata, path),
        databaseOid: Number(basename(directory)),
        bytes: await mainForkBytes(path),
        looksUnused: kind === "sequence" && (await equalsInitFork(path).catch(orIfMissing(false))),
      });
    }
  }
  return files;
}

const databaseSql = "SELECT datname AS name FROM pg_database WHERE oid = $1::oid AND datconnlimit <> -2";

/** A TOAST table and an owned sequence each have a dependency of type "a" or "i" on their table. */
const relationsSql = `
SELECT pg_relation_filepath(c.oid) AS path,
       format('%I.%I.%I', current_database(), n.nspname, coalesce(t.relname, c.relname)) AS name,
       c.relkind = 'S' AND t.oid IS NOT NULL AS "isOwnedSequence"
FROM pg_class c
LEFT JOIN pg_depend d ON c.relkind IN ('S', 't') AND d.classid = 'pg_class'::regclass AND d.objid = c.oid
                     AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
LEFT JOIN pg_class t ON t.oid = d.refobjid AND t.relpersistence = 'u' AND t.relkind = 'r'
JOIN pg_namespace n ON n.oid = coalesce(t.relnamespace, c.relnamespace)
WHERE c.relpersistence = 'u' AND pg_relation_filepath(c.oid) = ANY ($1::text[])`;

/** Looks up files of one database. It leaves out those whose transaction has not committed. */
export async function describeUnlogged(
  { sql, queryIn }: Pick<ServerAccess, "sql" | "queryIn">,
  databaseOid: number,
  paths: readonly string[],
): Promise<UnloggedRelation[]> {
  const [database] = await sql.query<{ name: string }>(databaseSql, [databaseOid]);
  return database === undefined ? [] : queryIn<UnloggedRelation>(database.name, relationsSql, [paths]);
}

/** Only unlogged relations have an init fork. */
function isInitFork({ name }: Dirent): boolean {
  return name.endsWith("_init");
}

/** The init fork of a table is empty. That of an index has pages, as its main fork does even if the table has no rows. */
async function kindOf(initFork: string): Promise<"table" | "sequence" | "index"> {
  const { size } = await stat(initFork);
  if (size < sequenceMagic.length) return "table";
  const file = await open(initFork);
  const end = Buffer.alloc(sequenceMagic.length);
  await file.read(end, 0, end.length, size - end.length).finally(() => file.close());
  return end.equals(sequenceMagic) ? "sequence" : "index";
}

async function equalsInitFork(path: string): Promise<boolean> {
  const [main, init] = [await readBytes(path), await readBytes(`${path}_init`)];
  return main.subarray(pageHeaderBytes).equals(init.subarray(pageHeaderBytes));
}

async function mainForkBytes(path: string): Promise<number> {
  let total = 0;
  for (let segment = 0; ; segment++) {
    const size = await sizeOf(segment === 0 ? path : `${path}.${segment}`);
    if (size === 0) return total;
    total += size;
  }
}

function sizeOf(path: string): Promise<number> {
  return stat(path).then(({ size }) => size, orIfMissing(0));
}
