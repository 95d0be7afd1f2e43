/** Builds the next generation's data from a backup, beside the node's own or over it. */

import { existsSync, mkdirSync, readdirSync, statfsSync, statSync } from "node:fs";
import { cp, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { relink } from "../../../postgres/directory/entries.js";
import { looseSpaces, stagedSpace, stagingDirectory } from "../../../postgres/directory/places.js";
import { currentLayout } from "../../../postgres/generation/swap.js";
import { pathProblem } from "../../../postgres/os/system.js";
import { cleanShutdownLsn } from "../../../postgres/server/primary-start.js";
import { type Bytes, syncDataDirectory } from "../../../postgres/server/tools.js";
import type { RejoinIntent } from "../../../postgres/start-orders.js";
import type { Repository } from "../../backups/process/config-file.js";
import { BackupError } from "../../backups/state/errors.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import { objectsIn } from "../../backups/tasks/backup-set.js";
import { recoverCopy, type Tablespace } from "../../backups/tasks/recovery.js";
import { restoreFiles } from "../../backups/tasks/restore.js";
import { reusableBytes, stageOwnData } from "./overwrite.js";
import { type Fitting, fitToCluster } from "./roles.js";
import { moreRoomHint, whileRoomLasts } from "./room.js";
import type { Restored } from "./types.js";

export interface Place {
  readonly pgdata: string;
  readonly stateDir: string;
  readonly signal: AbortSignal;
}

export interface StageOptions extends Place, Omit<Fitting, "major"> {
  readonly bindir: string;
  readonly aboveTimeline: number;
  /** Overwrite the node's data. This request replaces it if the restore is not committed. */
  readonly reclone?: RejoinIntent | undefined;
  /** shared_preload_libraries. */
  readonly libraries: string;
  readonly progress: (text: string) => void;
}

/** The other nodes can be rewound only if the new primary has the WAL since the last checkpoint before the target. */
const keptWal = "256MB";
/** The margin is for replay. */
const spaceFactor = 1.2;

/** Resumes an earlier attempt. @throws BackupError */
export async function stageBackup(repository: Repository, plan: RestorePlan, options: StageOptions): Promise<Restored> {
  const volumes = Object.entries(await volumesOf(repository, plan, options));
  const places = Object.fromEntries(volumes.map(([oid, volume]) => [oid, stagedSpace(volume)]));
  for (const path of Object.values(places)) mkdirSync(path, { recursive: true, mode: 0o700 });
  if (options.reclone !== undefined) stageOwnData(options, options.reclone, Object.values(places));
  return whileRoomLasts([options.pgdata, ...volumes.map(([, volume]) => volume)], (isFull) =>
    stageInto(places, repository, plan, { ...options, signal: AbortSignal.any([options.signal, isFull]) }),
  );
}

/** @param places the directories of the backup's tablespaces, by OID */
async function stageInto(
  places: Readonly<Record<string, string>>,
  repository: Repository,
  plan: RestorePlan,
  options: StageOptions,
): Promise<Restored> {
  const { pgdata, bindir, signal, libraries, progress } = options;
  const directory = stagingDirectory(pgdata);
  const showing = (what: string) => (bytes: Bytes) =>
    progress(`${what}: ${Math.floor((100 * bytes.doneBytes) / Math.max(1, bytes.totalBytes))}%`);
  await restoreFiles(repository, plan, {
    directory,
    tablespaces: null,
    places,
    signal,
    onProgress: showing("restoring files"),
  });
  const copy = await recoverCopy(repository, plan, {
    ...{ directory, bindir, libraries, signal, willArchive: true, tablespaces: looseSpaces(pgdata) },
    settings: { wal_keep_size: keptWal },
    onProgress: showing("replaying WAL"),
  });
  let promoted: Omit<Restored, "endLsn" | "lastCommitAt">;
  try {
    progress("ending recovery");
    const fork = await copy.promote(options.aboveTimeline);
    promoted = { ...fork, warnings: await fitToCluster(copy, { ...options, major: plan.major }) };
  } catch (error) {
    await copy.stop().catch(() => undefined);
    throw error;
  }
  await placeNewSpaces((await copy.stop()).tablespaces, plan.major, options);
  const endLsn = await cleanShutdownLsn(directory);
  if (endLsn === null) throw new BackupError("backup-failed", "the restored server did not shut down cleanly");
  return { ...promoted, endLsn, lastCommitAt: copy.reached.lastCommitAt };
}

/** A restore must not fill the volumes of a running server. @throws BackupError */
export async function requireRoomToStage(
  repository: Repository,
  plan: RestorePlan,
  place: Place,
  overwrites = false,
): Promise<void> {
  const reused = overwrites ? reusableBytes(place) : undefined;
  const free = new Map<number, number>();
  for (let path of [place.pgdata, ...Object.values(await volumesOf(repository, plan, place))]) {
    while (!existsSync(path)) path = dirname(path);
    const { bavail, bsize } = statfsSync(path);
    const { dev } = statSync(path);
    free.set(dev, bavail * bsize + (reused?.get(dev) ?? 0));
  }
  const megabytes = (bytes: number) => Math.ceil(bytes / 2 ** 20);
  const [needed, available] = [
    plan.backup.bytes * (overwrites ? 1 : spaceFactor),
    [...free.values()].reduce((a, b) => a + b),
  ];
  if (available >= needed) return;
  const message = `the restore needs ${megabytes(needed)} MB ${overwrites ? "in place of" : "beside"} the present data, but ${megabytes(available)} MB are free`;
  throw new BackupError("no-space", message, moreRoomHint);
}

/** The directory that each of the backup's tablespaces will have on this node, by OID. */
async function volumesOf(repository: Repository, plan: RestorePlan, place: Place): Promise<Record<string, string>> {
  const { tablespaces } = await objectsIn(repository, plan, place);
  const volumes: Record<string, string> = {};
  for (const [oid, destination] of Object.entries(tablespaces)) {
    volumes[oid] = await volumeOf(oid, destination, plan.major, place);
  }
  return volumes;
}

/**
 * A tablespace that has been dropped gets its former directory, unless another server uses that. A missing one must be
 * created, because pgBackRest refuses to back up a tablespace inside the data directory.
 * @throws BackupError
 */
async function volumeOf(oid: string, original: string, major: number, { pgdata, stateDir }: Place): Promise<string> {
  const { tablespaces: own } = currentLayout(pgdata, stateDir);
  if (own[oid] !== undefined) return own[oid];
  if (Object.values(own).includes(original)) return original;
  if ((await pathProblem(original, "writable", "directory")) !== null) {
    const message = `the restored database needs directory "${original}" for tablespace ${oid}`;
    throw new BackupError("no-directory", message, "Create it, and let the server's user write to it.");
  }
  const isTaken = readdirSync(original).some((name) => name.startsWith(`PG_${major}_`));
  return isTaken ? join(pgdata, "pg_replica.spaces", oid) : original;
}

/** Moves the tablespaces that replay has created to their volumes. */
async function placeNewSpaces(spaces: Readonly<Record<string, Tablespace>>, major: number, options: StageOptions) {
  const directory = stagingDirectory(options.pgdata);
  const created = Object.entries(spaces).filter(([, { original }]) => original !== null);
  for (const [oid, { path, original }] of created) {
    const target = stagedSpace(await volumeOf(oid, original ?? "", major, options));
    // The link comes first, so that the copy is found if it has to be deleted.
    relink(join(directory, "pg_tblspc", oid), target, join(directory, "link"));
    await rm(target, { recursive: true, force: true });
    mkdirSync(target, { recursive: true, mode: 0o700 });
    await cp(path, target, { recursive: true });
  }
  await rm(looseSpaces(options.pgdata), { recursive: true, force: true });
  if (created.length > 0) await syncDataDirectory(options, directory);
}
