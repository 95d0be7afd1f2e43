/** PostgreSQL's own top-level entries of a data directory, and moving them as a whole. */

import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  renameSync,
  rmdirSync,
  symlinkSync,
} from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { type Ground, removeTreeSync } from "../../storage/deletion.js";
import { fsyncDirectory, removeFileSync } from "../../storage/durable-file.js";
import { entriesSync } from "../../storage/walk.js";
import { isMountPoint } from "../volumes/mounts.js";
import { isStray, removeData, scratchPrefix } from "./strays.js";

/**
 * What a rejoin replaces. Everything else (configuration, keys, logs, `pg_replica/`) is the node's own and never moves.
 * `PG_VERSION` comes first: PostgreSQL refuses a directory without it, so it is moved out first and moved back last.
 */
export const ownEntries: readonly string[] = [
  "PG_VERSION",
  "base",
  "global",
  "pg_commit_ts",
  "pg_dynshmem",
  "pg_logical",
  "pg_multixact",
  "pg_notify",
  "pg_replslot",
  "pg_serial",
  "pg_snapshots",
  "pg_stat",
  "pg_stat_tmp",
  "pg_subtrans",
  "pg_tblspc",
  "pg_twophase",
  "pg_wal",
  "pg_xact",
  "backup_label",
  "backup_label.old",
  "tablespace_map",
  "tablespace_map.old",
  "backup_manifest",
  "postmaster.opts",
  "postmaster.pid",
];

/** Common mount points for a volume or tmpfs. These stay in place while the other entries move. */
const mayBeMounted: readonly string[] = ["pg_wal", "pg_stat_tmp"];

/** Returns the first entry that must be moved but cannot be, or null. */
export function fixedEntry(pgdata: string): string | null {
  return ownEntries.find((name) => !mayBeMounted.includes(name) && isMountPoint(join(pgdata, name))) ?? null;
}

export type Step = (name: string) => void;

/** Moves the entries that exist, `PG_VERSION` first. Can be repeated after a crash at any point. */
export function moveOut(from: string, to: string, step: Step, names = ownEntries): void {
  for (const name of names) moveEntry(name, from, to, step);
  fsyncDirectory(from);
  fsyncDirectory(to);
}

/** Moves `names` back, `PG_VERSION` last and only when all the others are durable. */
export function moveIn(from: string, to: string, names: readonly string[], step: Step): void {
  for (const name of names) if (name !== "PG_VERSION") moveEntry(name, from, to, step);
  fsyncDirectory(to);
  moveEntry("PG_VERSION", from, to, step);
  fsyncDirectory(to);
  if (existsSync(from)) fsyncDirectory(from);
}

function moveEntry(name: string, from: string, to: string, step: Step): void {
  const [here, there] = [join(from, name), join(to, name)];
  if (!isThere(here)) return;
  if (isMountPoint(here)) {
    // Link to a mounted pg_wal instead of moving it. PostgreSQL's tools follow the link, as for WAL created on another
    // volume.
    if (name === "pg_wal" && !isThere(there)) symlinkSync(here, there);
  } else if (isMountPoint(there) && (name === "pg_stat_tmp" || lstatSync(here).isSymbolicLink())) {
    removeTreeSync(here, "own");
  } else {
    moveInto(here, there);
  }
  step(name);
}

/** Renames `from` to `to`. If `to` is a directory that was kept for its stray files, moves the contents instead. */
export function moveInto(from: string, to: string): void {
  const isDirectory = (path: string) => lstatSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  if (!isDirectory(from) || !isDirectory(to)) {
    renameSync(from, to);
    return;
  }
  for (const { name } of entriesSync(from)) {
    const kept = lstatSync(join(to, name), { throwIfNoEntry: false });
    if (kept !== undefined && isStray(name, kept)) removeTreeSync(join(from, name), "own");
    else moveInto(join(from, name), join(to, name));
  }
  fsyncDirectory(to);
  rmdirSync(from);
}

/**
 * Makes the links of the entries and tablespaces absolute. A relative link would point elsewhere in the staging
 * directory.
 */
export function makeLinksAbsolute(pgdata: string): void {
  const links = join(pgdata, "pg_tblspc");
  const tablespaces = (existsSync(links) ? readdirSync(links) : []).map((oid) => join(links, oid));
  for (const path of [...ownEntries.map((name) => join(pgdata, name)), ...tablespaces]) {
    if (!existsSync(path) || !lstatSync(path).isSymbolicLink() || isAbsolute(readlinkSync(path))) continue;
    relink(path, realpathSync(path), join(pgdata, `${scratchPrefix}link`));
  }
}

/** Deletes PostgreSQL's own entries, `PG_VERSION` first. Stray files and the targets of links are kept. */
export function deleteEntries(directory: string, ground: Ground): void {
  for (const name of ownEntries) {
    removeData(join(directory, name), ground);
    if (name === "PG_VERSION" && isThere(directory)) fsyncDirectory(directory);
  }
}

/** True if the path exists, even as a dangling link. */
export function isThere(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false }) !== undefined;
}

/** Replaces a link atomically. */
export function relink(link: string, target: string, temporary: string): void {
  removeFileSync(temporary);
  symlinkSync(target, temporary);
  renameSync(temporary, link);
  fsyncDirectory(dirname(link));
}

export function makeDirectory(path: string): void {
  mkdirSync(path, { recursive: true, mode: 0o700 });
  fsyncDirectory(dirname(path));
}
