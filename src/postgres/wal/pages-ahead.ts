/**
 * Finds data pages that are newer than the end of the WAL. PostgreSQL flushes WAL before it writes the page that the WAL
 * describes, so such a page shows that the disk has lost WAL. A primary records nothing else that would show it.
 *
 * For example, a DELETE that never commits changes a page at 0/900, and the page is written. After a crash, the WAL ends at
 * 0/500. Neither replay nor pg_rewind touches that page, and its rows vanish when another transaction gets the same ID.
 */

import { open, readdir, stat } from "node:fs/promises";
import { basename, join, relative } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { type Lsn, parseLsn } from "../../control/values/lsn.js";
import type { ServerAccess } from "../access/types.js";
import { Deadline } from "../deadline.js";
import { databaseDirectories, orIfMissing } from "../directory/databases.js";
import { isLittleEndian, viewOf } from "../formats/bytes.js";
import type { ControlFileDetails } from "../formats/control-file.js";

const chunkBytes = 1024 * 1024;
/**
 * Most files are small, so on a busy host the search mainly waits for the thread pool. More files at a time would take too many
 * of its eight threads if the volume hangs.
 */
const filesAtOnce = 4;
/** How far a file's modification time may lag behind the clock that has dated the checkpoint. */
const clockSlackMs = 60_000;
/** A segment of a permanent relation's main fork or visibility map. The free space map is not logged. */
const relationFile = /^(\d+)(?:_vm)?(?:\.\d+)?$/;
/** DEFAULTTABLESPACE_OID and GLOBALTABLESPACE_OID. */
const builtInTablespaces: Readonly<Record<string, string>> = { base: "1663", global: "1664" };

export interface PageSearch {
  /** Where recovery has ended. */
  readonly endLsn: Lsn;
  /**
   * True to read only the files that have changed since the last checkpoint began. After a power failure, a file can have
   * a new page and its old modification time.
   */
  readonly trustsFileTimes: boolean;
  readonly signal?: AbortSignal;
  /** Called when a file cannot be read. Once it resolves, the search continues with that file. Without it, the search fails. */
  readonly onUnreadable?: (error: Error) => Promise<void>;
}

export interface RelationFile {
  /** Relative to the data directory. */
  readonly path: string;
  readonly tablespace: string;
  /** Null for a shared catalog. */
  readonly database: string | null;
  readonly number: string;
}

/** Yields one file of each relation that has a page with an LSN after `endLsn`. */
export async function* filesAhead(
  pgdata: string,
  control: Pick<ControlFileDetails, "checkpointAtMs" | "dataPageBytes">,
  { endLsn, trustsFileTimes, signal, onUnreadable }: PageSearch,
): AsyncGenerator<RelationFile> {
  const buffers = Array.from({ length: filesAtOnce }, () => Buffer.alloc(chunkBytes));
  const isAhead = async (path: string, buffer: Buffer) => {
    const found = trustsFileTimes ? await stat(path) : null;
    if (found !== null && (found.size === 0 || found.mtimeMs < control.checkpointAtMs - clockSlackMs)) return false;
    return hasPageAfter(path, parseLsn(endLsn), control.dataPageBytes, buffer, signal);
  };
  const examine = async (path: string, buffer: Buffer): Promise<boolean> => {
    for (;;) {
      try {
        return await isAhead(path, buffer).catch(orIfMissing(false));
      } catch (cause) {
        signal?.throwIfAborted();
        const error = new Error(`could not read file "${relative(pgdata, path)}": ${describeError(cause)}`, { cause });
        if (onUnreadable === undefined) throw error;
        await onUnreadable(error);
      }
    }
  };
  for (const directory of [join(pgdata, "global"), ...(await databaseDirectories(pgdata))]) {
    const names = await readdir(directory).catch(orIfMissing([]));
    // Unlogged relations, which have an init fork, are emptied anyway, and their indexes can have made-up LSNs.
    const skipped = new Set(names.filter((name) => name.endsWith("_init")).map((name) => name.replace("_init", "")));
    const [top = "", space = ""] = relative(pgdata, directory).split("/");
    const place = {
      tablespace: builtInTablespaces[top] ?? space,
      database: top === "global" ? null : basename(directory),
    };
    const files = names.flatMap((name) => {
      const number = relationFile.exec(name)?.[1];
      return number === undefined ? [] : [{ path: join(directory, name), number }];
    });
    for (let first = 0; first < files.length; first += filesAtOnce) {
      signal?.throwIfAborted();
      const batch = files.slice(first, first + filesAtOnce).filter(({ number }) => !skipped.has(number));
      const areAhead = await Promise.all(batch.map(({ path }, at) => examine(path, buffers[at] as Buffer)));
      for (const [at, { path, number }] of batch.entries()) {
        if (!areAhead[at] || skipped.has(number)) continue;
        skipped.add(number);
        yield { ...place, path: relative(pgdata, path), number };
      }
    }
  }
}

async function hasPageAfter(
  path: string,
  lsn: bigint,
  pageBytes: number,
  buffer: Buffer,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  // A page begins with the two halves of its LSN.
  const [high, low] = [Number(lsn >> 32n), Number(lsn & 0xffffffffn)];
  const view = viewOf(buffer);
  await using file = await open(path);
  for (let position = 0; ; position += buffer.length) {
    signal?.throwIfAborted();
    const { bytesRead } = await file.read(buffer, 0, buffer.length, position);
    for (let page = 0; page + pageBytes <= bytesRead; page += pageBytes) {
      const pageHigh = view.getUint32(page, isLittleEndian);
      if (pageHigh > high || (pageHigh === high && view.getUint32(page + 4, isLittleEndian) > low)) return true;
    }
    if (bytesRead < buffer.length) return false;
  }
}

type CatalogAccess = Pick<ServerAccess, "queryIn"> & { readonly sql: Pick<ServerAccess["sql"], "query"> };

/**
 * Returns the path of the first file that the recovered server uses, or null. A server that has just recovered can be slow to
 * answer. One that rejects connections until it gets more WAL never does, so the file counts as used after `patienceMs`.
 */
export async function firstInUse(
  access: CatalogAccess,
  files: AsyncIterable<RelationFile> | Iterable<RelationFile>,
  { signal, patienceMs = 30_000 }: Pick<PageSearch, "signal"> & { readonly patienceMs?: number },
): Promise<string | null> {
  const ask = async (file: RelationFile): Promise<boolean> => {
    const deadline = new Deadline(patienceMs);
    for (;;) {
      const answer = await isInUse(access, file).catch(() => null);
      signal?.throwIfAborted();
      if (answer !== null || deadline.passed) return answer ?? true;
      await delay(patienceMs / 30);
    }
  };
  for await (const file of files) if (await ask(file)) return file.path;
  return null;
}

/** An interrupted DROP DATABASE leaves a connection limit of -2. */
const databaseSql = "SELECT datname AS name FROM pg_database WHERE oid = $1::oid AND datconnlimit <> -2";
const inUseSql = `SELECT 1 AS found FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = c.oid
  WHERE c.oid = pg_filenode_relation($1::oid, $2::oid) AND i.indisready IS NOT FALSE`;

/**
 * Whether a file belongs to a table or index of the recovered server. An index build or a rewrite writes its pages without
 * flushing their WAL, so the files that it leaves at a crash are ahead of a sound disk's WAL too. Nothing reads those.
 */
async function isInUse(
  { sql, queryIn }: CatalogAccess,
  { tablespace, database, number }: RelationFile,
): Promise<boolean> {
  if (database === null) return (await sql.query(inUseSql, [tablespace, number])).length > 0;
  const [found] = await sql.query<{ name: string }>(databaseSql, [database]);
  return found !== undefined && (await queryIn(found.name, inUseSql, [tablespace, number])).length > 0;
}
