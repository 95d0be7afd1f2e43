/** Builds the next generation's data from a backup, beside the node's own or over it. */

import { existsSync, mkdirSync, readdirSync, renameSync, statfsSync, statSync } from "node:fs";
import { cp } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import type { RejoinIntent } from "../../../lifecycle/order.js";
import { relink } from "../../../postgres/directory/entries.js";
import { looseSpaces, stagedSpace, stagingDirectory } from "../../../postgres/directory/places.js";
import { isPostgresName } from "../../../postgres/directory/strays.js";
import { currentLayout } from "../../../postgres/generation/swap.js";
import { pathProblem } from "../../../postgres/os/system.js";
import type { NodeDirectories } from "../../../postgres/prepare/reclone-room.js";
import { addSizes } from "../../../postgres/prepare/room.js";
import { dataDirectoriesOf } from "../../../postgres/prepare/spaces.js";
import { cleanShutdownLsn } from "../../../postgres/server/primary-start.js";
import { type Bytes, syncDataDirectory } from "../../../postgres/server/tools.js";
import { removeTree, removeTreeSync } from "../../../storage/deletion.js";
import { removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { availableBytes } from "../../../storage/free-space.js";
import { updateLifecycle } from "../../../storage/lifecycle-file.js";
import { entriesSync } from "../../../storage/walk.js";
import type { Repository } from "../../backups/adapters/config-file.js";
import { BackupError } from "../../backups/state/errors.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import { objectsIn } from "../../backups/tasks/backup-set.js";
import { recoverCopy, type Tablespace } from "../../backups/tasks/recovery.js";
import { restoreFiles } from "../../backups/tasks/restore.js";
import { type Fitting, fitToCluster } from "./roles.js";
import { disableSubscriptions } from "./subscriptions.js";
import type { Restored } from "./types.js";

export interface Place {
  readonly pgdata: string;
  readonly stateDir: string;
  readonly signal: AbortSignal;
}

export interface StageOptions extends Place, Omit<Fitting, "major"> {
  readonly bindir: string;
  readonly aboveTimeline: number;
  /** True if the restore discards no commit, so that the subscriptions can continue. */
  readonly keepsAllCommits: boolean;
  /** Overwrite the node's data. This request replaces it if the restore is not committed. */
  readonly reclone?: RejoinIntent | undefined;
  /** shared_preload_libraries. */
  readonly libraries: string;
  readonly progress: (text: string) => void;
}

/**
 * wal_keep_size during recovery. The other nodes can be rewound only if the new primary keeps the WAL since the last
 * checkpoint before the target.
 */
const keptWal = "256MB";
/** The space needed, as a multiple of the backup's size. The margin is for replay. */
const spaceFactor = 1.2;

/** Resumes an earlier attempt. @throws BackupError */
export async function stageBackup(repository: Repository, plan: RestorePlan, options: StageOptions): Promise<Restored> {
  const volumes = Object.entries(await volumesOf(repository, plan, options));
  const places = Object.fromEntries(volumes.map(([oid, volume]) => [oid, stagedSpace(volume)]));
  for (const path of Object.values(places)) mkdirSync(path, { recursive: true, mode: 0o700 });
  if (options.reclone !== undefined) await stageOwnData(options, options.reclone, Object.values(places));
  return withFreeSpaceGuard([options.pgdata, ...volumes.map(([, volume]) => volume)], (isFull) =>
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
    isParallel: true,
    signal,
    onProgress: showing("restoring files"),
  });
  const copy = await recoverCopy(repository, plan, {
    directory,
    bindir,
    libraries,
    signal,
    willArchive: true,
    aboveTimeline: options.aboveTimeline,
    tablespaces: looseSpaces(pgdata),
    settings: { wal_keep_size: keptWal },
    onProgress: showing("replaying WAL"),
  });
  let promoted: Omit<Restored, "endLsn" | "lastCommitAt">;
  try {
    const warnings = await fitToCluster(copy, { ...options, major: plan.major });
    if (!options.keepsAllCommits) warnings.push(...(await disableSubscriptions(copy)));
    promoted = { ...copy.fork, warnings: [...copy.reached.warnings, ...warnings] };
  } catch (error) {
    await copy.stop().catch(() => undefined);
    throw error;
  }
  await placeNewSpaces((await copy.stop()).tablespaces, plan.major, options);
  await syncDataDirectory(options, directory);
  const endLsn = await cleanShutdownLsn(directory);
  if (endLsn === null) throw new BackupError("backup-failed", "the restored server did not shut down cleanly");
  return { ...promoted, endLsn, lastCommitAt: copy.reached.lastCommitAt };
}

/**
 * Refuses a restore that does not fit, because it must not fill the volumes of a running server. @throws BackupError
 */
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
    const { dev } = statSync(path);
    free.set(dev, freeBytesAt(path) + (reused?.get(dev) ?? 0));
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
    // Create the link first, so that a cleanup can find an incomplete copy.
    relink(join(directory, "pg_tblspc", oid), target, join(directory, "link"));
    await removeTree(target, "own");
    mkdirSync(target, { recursive: true, mode: 0o700 });
    await cp(path, target, { recursive: true });
  }
  await removeTree(looseSpaces(options.pgdata), "own");
}

/** The space that `stageOwnData` gives to the restore, by device. */
function reusableBytes({ pgdata, stateDir }: NodeDirectories): ReadonlyMap<number, number> {
  const bytes = new Map<number, number>();
  for (const path of [join(pgdata, "base"), ...dataDirectoriesOf(currentLayout(pgdata, stateDir))])
    addSizes(path, bytes, undefined);
  return bytes;
}

/**
 * Turns a standby's data into the starting point of a restore, where there is no room for a second copy.
 * Leaves the node as an interrupted re-clone does, so that `prepare` completes `reclone` unless a swap comes first. Can be repeated.
 * @param places the staged directories of the backup's tablespaces
 */
async function stageOwnData(
  { pgdata, stateDir }: NodeDirectories,
  reclone: RejoinIntent,
  places: readonly string[],
): Promise<void> {
  const [layout, staging] = [currentLayout(pgdata, stateDir), stagingDirectory(pgdata)];
  const journal = { format: 1, kind: "rejoin", phase: "rebuild", from: null, recovered: false } as const;
  await updateLifecycle(stateDir, (record) => ({ ...record, layout, order: reclone, journal }));
  removeFileDurably(join(pgdata, "PG_VERSION"));
  moveData(join(pgdata, "base"), join(staging, "base"));
  for (const path of dataDirectoriesOf(layout)) {
    const place = stagedSpace(dirname(path));
    moveData(path, join(place, basename(path)));
    if (!places.includes(place)) removeTreeSync(place, "asked");
  }
  replaceFileDurably(join(staging, "PG_VERSION"), `${layout.major}\n`);
}

/** Moves only PostgreSQL's files, because pgBackRest deletes whatever the backup lacks. */
function moveData(from: string, to: string): void {
  mkdirSync(to, { recursive: true, mode: 0o700 });
  for (const entry of existsSync(from) ? entriesSync(from) : []) {
    if (!isPostgresName(entry.name)) continue;
    if (entry.isDirectory()) moveData(join(from, entry.name), join(to, entry.name));
    else if (entry.isFile()) renameSync(join(from, entry.name), join(to, entry.name));
  }
}

const moreRoomHint = "Free some space, choose another node with --node, or reuse a standby's space with --overwrite.";

const freeSpacePollMs = 100;
const largestReserveBytes = 2 ** 30;

function freeBytesAt(path: string): number {
  return availableBytes(statfsSync(path));
}

/**
 * Runs `work`, and aborts it once a volume is down to a tenth of its initial free space, or to 1 GB if that is less. A
 * check in advance is not enough, because the size of a backup shows neither how it is spread over the volumes, nor how
 * much replay will add.
 * @throws BackupError
 */
export async function withFreeSpaceGuard<T>(
  paths: readonly string[],
  work: (signal: AbortSignal) => Promise<T>,
  freeBytes = freeBytesAt,
): Promise<T> {
  const volumes = paths.map((path) => ({ path, reserve: Math.min(largestReserveBytes, freeBytes(path) / 10) }));
  const controller = new AbortController();
  const timer = setInterval(() => {
    try {
      const full = volumes.find(({ path, reserve }) => freeBytes(path) < reserve);
      if (full === undefined) return;
      throw new BackupError("no-space", `the restore was about to fill the volume of "${full.path}"`, moreRoomHint);
    } catch (error) {
      controller.abort(error);
    }
  }, freeSpacePollMs);
  try {
    return await work(controller.signal);
  } catch (error) {
    throw controller.signal.aborted ? controller.signal.reason : error;
  } finally {
    clearInterval(timer);
  }
}
