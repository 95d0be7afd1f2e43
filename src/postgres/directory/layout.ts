/** The links from a data directory to its WAL and tablespace volumes. */

import { existsSync, lstatSync, readdirSync, readlinkSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import type { Layout } from "../../lifecycle/record.js";
import { isMountPoint } from "../volumes/mounts.js";

/** Reads the links of a data directory whose entries are all in place. */
export function surveyLayout(pgdata: string, major: number): Layout {
  const path = join(pgdata, "pg_wal");
  const wal = linkTarget(path) ?? (isMountPoint(path) ? path : null);
  const tablespaces: Record<string, string> = {};
  const links = join(pgdata, "pg_tblspc");
  for (const oid of existsSync(links) ? readdirSync(links) : []) {
    // In-place tablespaces, used by PostgreSQL's tests, are plain directories and move with the rest.
    const target = linkTarget(join(links, oid));
    if (target !== null) tablespaces[oid] = target;
  }
  return { format: 1, major, walDirectory: wal, tablespaces };
}

function linkTarget(path: string): string | null {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return null;
  return resolve(dirname(path), readlinkSync(path));
}
