/**
 * Places the tablespaces of a full copy. pg_basebackup requires empty directories, but a tablespace directory often
 * contains lost+found or leftovers of a killed copy. Each tablespace is therefore copied into a subdirectory and moved
 * up when the copy is complete.
 */
import { existsSync, mkdirSync, readdirSync, realpathSync, rmdirSync, rmSync, statSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { fsyncDirectory } from "../../storage/durable-file.js";
import { moveInto } from "../directory/entries.js";
import { isPostgresName, removeData, scratchPrefix } from "../directory/strays.js";
import type { Layout } from "./state.js";

type Spaces = Layout["tablespaces"];

/** Named after this data directory: on one machine another node may be copied at the same time. */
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

/** On one machine a standby gets the primary's own directory when it replays CREATE TABLESPACE. */
async function isShared(entry: string, sees: (entry: string) => Promise<boolean>): Promise<boolean> {
  if (!existsSync(join(entry, ".."))) return false;
  rmSync(entry, { recursive: true, force: true });
  mkdirSync(entry, { mode: 0o700 });
  try {
    return await sees(entry);
  } finally {
    rmdirSync(entry);
  }
}

/** Other major versions keep their data beside ours. */
function dataIn(space: string, major: number): string[] {
  const names = existsSync(space) ? readdirSync(space) : [];
  return names.filter((name) => name.startsWith(`PG_${major}_`) && isPostgresName(name));
}

/** This server's directories in its tablespaces. */
export function dataDirectoriesOf({ major, tablespaces }: Layout): string[] {
  return Object.values(tablespaces).flatMap((space) => dataIn(space, major).map((name) => join(space, name)));
}

export function emptySpaces(layout: Layout): void {
  for (const directory of dataDirectoriesOf(layout)) removeData(directory);
}

/** Removes what an unfinished copy has left on the WAL and tablespace volumes. */
export function removeIncoming(pgdata: string, { walDirectory, tablespaces }: Layout): void {
  for (const volume of [walDirectory, ...Object.values(tablespaces)]) {
    if (volume !== null) rmSync(incoming(pgdata, volume), { recursive: true, force: true });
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

/** Moves the tablespaces of a complete copy into place and updates the links in `copy`. */
export function settleSpaces(pgdata: string, copy: string, oids: Iterable<string>, spaces: Spaces): void {
  for (const oid of oids) settleVolume(pgdata, spaces[oid] as string, join(copy, "pg_tblspc", oid));
}

/** Moves the copied files up into `volume` and points the copy's `link` there. */
export function settleVolume(pgdata: string, volume: string, link: string): void {
  moveInto(incoming(pgdata, volume), realpathSync(volume));
  rmSync(link);
  symlinkSync(volume, link);
  fsyncDirectory(dirname(link));
}
