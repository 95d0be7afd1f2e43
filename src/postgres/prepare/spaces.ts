/**
 * Places the tablespaces of a clone. pg_basebackup requires empty directories, but a tablespace directory often
 * contains lost+found or leftovers of a killed clone. Each tablespace is therefore copied into a subdirectory and moved
 * up when the clone is complete.
 */

import { existsSync, mkdirSync, readdirSync, readlinkSync, realpathSync, rmdirSync, statSync } from "node:fs";
import { join } from "node:path";
import type { Layout } from "../../lifecycle/record.js";
import { type Ground, removeTreeSync } from "../../storage/deletion.js";
import { moveInto, relink, type Step } from "../directory/entries.js";
import { isPostgresName, removeData, scratchPrefix } from "../directory/strays.js";

type Spaces = Layout["tablespaces"];

/**
 * The subdirectory of `space` that receives a clone. Its name is unique to this data directory, because another node on
 * the same machine may be cloned at the same time.
 */
export function incoming(pgdata: string, space: string): string {
  return join(space, `${scratchPrefix}copy-${statSync(pgdata).ino}`);
}

/** Chooses this node's tablespace directories, avoiding any that hold another server's data. */
export async function placeSpaces(
  pgdata: string,
  { major, tablespaces: own }: Pick<Layout, "major" | "tablespaces">,
  source: {
    readonly tablespaces: ReadonlyMap<string, string>;
    /** Whether the source sees a new entry of this name in a tablespace of its own. */
    readonly sees: (entry: string) => Promise<boolean>;
  },
  newMajor = major,
): Promise<Spaces> {
  const found: Record<string, string> = {};
  for (const [oid, path] of Object.entries(own)) {
    if (!(await isShared(incoming(pgdata, path), source.sees))) found[oid] = path;
  }
  for (const [oid, theirs] of source.tablespaces) {
    // If this server never had the tablespace, any data there belongs to another server.
    const isUnused = () => [major, newMajor].every((version) => dataIn(theirs, version).length === 0);
    found[oid] ??= own[oid] === undefined && isUnused() ? theirs : join(pgdata, "pg_replica.spaces", oid);
  }
  return found;
}

/**
 * True if the source uses the same directory, which is tested by creating `entry` in it. On one machine, a standby gets
 * the primary's own directory when it replays CREATE TABLESPACE.
 */
async function isShared(entry: string, sees: (entry: string) => Promise<boolean>): Promise<boolean> {
  if (!existsSync(join(entry, ".."))) return false;
  removeTreeSync(entry, "own");
  mkdirSync(entry, { mode: 0o700 });
  try {
    return await sees(entry);
  } finally {
    rmdirSync(entry);
  }
}

/** Lists this major version's directories in a tablespace. Other versions keep their data beside them. */
function dataIn(space: string, major: number): string[] {
  const names = existsSync(space) ? readdirSync(space) : [];
  return names.filter((name) => name.startsWith(`PG_${major}_`) && isPostgresName(name));
}

/** This server's directories in its tablespaces. */
export function dataDirectoriesOf({ major, tablespaces }: Layout): string[] {
  return Object.values(tablespaces).flatMap((space) => dataIn(space, major).map((name) => join(space, name)));
}

export function emptySpaces(layout: Layout, ground: Ground): void {
  for (const directory of dataDirectoriesOf(layout)) removeData(directory, ground);
}

/** Removes what an unfinished clone has left on the WAL and tablespace volumes. */
export function removeIncoming(pgdata: string, { walDirectory, tablespaces }: Layout): void {
  for (const volume of [walDirectory, ...Object.values(tablespaces)]) {
    if (volume !== null) removeTreeSync(incoming(pgdata, volume), "own");
  }
}

/** Maps the source's directories to this node's, for pg_basebackup. */
export function spaceMapping(
  pgdata: string,
  source: ReadonlyMap<string, string>,
  spaces: Spaces,
): ReadonlyMap<string, string> {
  return new Map([...source].map(([oid, theirs]) => [theirs, incoming(pgdata, spaces[oid] ?? theirs)]));
}

/** Moves the files in `from` up into `volume`, and points the link `name` in `copy` there. Resumes after a kill between the two. */
export function settleVolume(copy: string, name: string, from: string, volume: string, step?: Step): void {
  const link = join(copy, name);
  const hasMoved = !existsSync(from) && readlinkSync(link) === from;
  if (!hasMoved) moveInto(from, realpathSync(volume));
  step?.("volume");
  relink(link, volume, join(copy, "link"));
}
