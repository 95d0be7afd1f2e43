/** Measures unlogged tables by their files, which covers every database without connecting to any. */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { isMissing } from "../../storage/durable-file.js";
import { readText } from "../../storage/limited-read.js";

export async function unloggedBytes(pgdata: string): Promise<number> {
  let bytes = 0;
  for await (const path of unloggedTables(pgdata)) bytes += await mainForkBytes(path);
  return bytes;
}

export async function hasUnloggedTables(pgdata: string): Promise<boolean> {
  for await (const _ of unloggedTables(pgdata)) return true;
  return false;
}

/** Yields the path of each table's main fork. It reads only the names of all other files. */
async function* unloggedTables(pgdata: string): AsyncGenerator<string> {
  for (const directory of await databaseDirectories(pgdata)) {
    for (const name of await readdir(directory).catch(orIfMissing([]))) {
      // Only unlogged relations have an init fork. A table's is empty, whereas that of an index or sequence is not.
      if (name.endsWith("_init") && (await sizeOf(join(directory, name))) === 0)
        yield join(directory, name.replace("_init", ""));
    }
  }
}

async function databaseDirectories(pgdata: string): Promise<string[]> {
  const major = (await readText(join(pgdata, "PG_VERSION"))).trim();
  const spaces = await children([join(pgdata, "pg_tblspc")], isOid);
  const versions = await children(spaces, (name) => name.startsWith(`PG_${major}_`));
  return children([join(pgdata, "base"), ...versions], isOid);
}

function isOid(name: string): boolean {
  return /^\d+$/.test(name);
}

async function children(parents: readonly string[], matches: (name: string) => boolean): Promise<string[]> {
  const paths: string[] = [];
  for (const parent of parents) {
    const names = await readdir(parent).catch(orIfMissing([]));
    paths.push(...names.filter(matches).map((name) => join(parent, name)));
  }
  return paths;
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

/** Tables and databases can be dropped during the scan. */
function orIfMissing<T>(fallback: T): (error: unknown) => T {
  return (error) => {
    if (isMissing(error)) return fallback;
    throw error;
  };
}
