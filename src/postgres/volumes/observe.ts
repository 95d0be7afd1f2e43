/** Observes the directories that hold a server's data, any of which may be on a volume of its own. */
import { type BigIntStats, constants } from "node:fs";
import { access, opendir, readdir, readlink, stat, statfs } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import {
  type DirectoryIdentity,
  fixedVolumes,
  isTablespace,
  type VolumeObservation,
} from "../../control/server/volumes/condition.js";
import { errorCode } from "../../storage/errors.js";
import { usableBytes } from "./wal-volume.js";

/** Errors that come from this process's limits, and say nothing about the volume. */
const ownErrors: ReadonlySet<string> = new Set(["EMFILE", "ENFILE", "ENOMEM"]);

/** OVERLAYFS_SUPER_MAGIC in statfs(2). */
const overlayMagic = 0x794c7630;

function asAbsent(error: unknown): null {
  if (ownErrors.has(errorCode(error) ?? "")) throw error;
  return null;
}

/** Makes one call at a time, so that a hung volume occupies only one thread of the pool. */
export async function observeFixedVolumes(pgdata: string): Promise<VolumeObservation[]> {
  // A mount point remains without its volume, so look at a directory inside it.
  const wal = await inspect(join(pgdata, "pg_wal", "archive_status"));
  const data = await inspect(join(pgdata, "global"));
  const space = data === null || data.device === wal?.device ? null : await spaceOf(pgdata);
  const always = { holdsData: true, isCreatable: false };
  return [
    { ...always, id: fixedVolumes.data, path: pgdata, directory: data?.identity ?? null, space },
    { ...always, id: fixedVolumes.wal, path: join(pgdata, "pg_wal"), directory: wal?.identity ?? null, space: null },
  ];
}

/** Returns null if the data directory cannot be read. */
export async function observeTablespaces(pgdata: string, major: number): Promise<VolumeObservation[] | null> {
  const oids = await readdir(join(pgdata, "pg_tblspc")).catch(asAbsent);
  if (oids === null) return null;
  const observations: VolumeObservation[] = [];
  for (const oid of oids.filter(isTablespace).sort()) observations.push(await observeTablespace(pgdata, oid, major));
  return observations;
}

async function observeTablespace(pgdata: string, id: string, major: number): Promise<VolumeObservation> {
  const link = join(pgdata, "pg_tblspc", id);
  // An in-place tablespace is a directory.
  const path = resolve(dirname(link), (await readlink(link).catch(asAbsent)) ?? link);
  const name = (await readdir(link).catch(asAbsent))?.find((entry) => entry.startsWith(`PG_${major}_`));
  const found = name === undefined ? null : await inspect(join(link, name));
  const holdsData = name === undefined ? null : await hasRelation(join(link, name)).catch(asAbsent);
  if (found !== null && holdsData !== null) {
    return { id, path, directory: found.identity, holdsData, isCreatable: false, space: await spaceOf(link) };
  }
  const isCreatable = (await access(link, constants.W_OK).catch(asAbsent)) !== null;
  return { id, path, directory: null, holdsData: false, isCreatable, space: null };
}

async function inspect(path: string): Promise<{ identity: DirectoryIdentity; device: bigint } | null> {
  const found = await stat(path, { bigint: true }).catch(asAbsent);
  if (found === null || !found.isDirectory()) return null;
  const isKept = found.birthtimeNs > 0n && (found.birthtimeNs !== found.ctimeNs || (await hasBirthTimes()));
  const bornMs = isKept ? Number(found.birthtimeNs / 1000n) / 1000 : null;
  const inode = (await isOnOverlay(path, found)) ? null : String(found.ino);
  return { identity: { inode, bornMs }, device: found.dev };
}

/** By path. Each call to the thread pool costs an idle agent more than the check that it serves. */
const fileSystems = new Map<string, { readonly directory: string; readonly isOverlay: boolean }>();

async function isOnOverlay(path: string, { dev, ino, birthtimeNs }: BigIntStats): Promise<boolean> {
  const directory = `${dev} ${ino} ${birthtimeNs}`;
  const known = fileSystems.get(path);
  if (known?.directory === directory) return known.isOverlay;
  const type = (await statfs(path).catch(asAbsent))?.type;
  if (type !== undefined) fileSystems.set(path, { directory, isOverlay: type === overlayMagic });
  return type === overlayMagic;
}

let keepsBirthTimes: boolean | undefined;

/** Without statx(2), Node.js reports the change time as the birth time, even for /proc, which has none. */
async function hasBirthTimes(): Promise<boolean> {
  keepsBirthTimes ??= (await stat("/proc", { bigint: true })).birthtimeNs === 0n;
  return keepsBirthTimes;
}

/** Stops at the first file of a permanent or unlogged relation. Those of temporary tables begin with "t". */
async function hasRelation(versionDirectory: string): Promise<boolean> {
  for (const database of (await readdir(versionDirectory)).filter((name) => /^\d+$/.test(name))) {
    // The database may have just been dropped.
    const files = await opendir(join(versionDirectory, database)).catch((error: unknown) =>
      errorCode(error) === "ENOENT" ? [] : Promise.reject(error),
    );
    for await (const { name } of files) if (/^\d/.test(name)) return true;
  }
  return false;
}

async function spaceOf(path: string): Promise<VolumeObservation["space"]> {
  const found = await statfs(path).catch(asAbsent);
  return found === null ? null : { freeBytes: usableBytes(found), totalBytes: found.blocks * found.frsize };
}
