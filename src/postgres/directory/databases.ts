/** Finds the directories that hold the files of a cluster's databases. */

import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { isMissing } from "../../storage/durable-file.js";
import { readText } from "../../storage/limited-read.js";

/** A database has one in each tablespace that it uses. */
export async function databaseDirectories(pgdata: string): Promise<string[]> {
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

/** Tables and databases can be dropped during the scan. */
export function orIfMissing<T>(fallback: T): (error: unknown) => T {
  return (error) => {
    if (isMissing(error)) return fallback;
    throw error;
  };
}
