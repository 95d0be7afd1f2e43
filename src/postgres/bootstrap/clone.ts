/**
 * Clones the primary into an empty directory for `pg_replica join`, so that an incomplete clone is always recognizable.
 *
 * The clone is made in `PGDATA/pg_replica/staging` and moved into place when complete. `PG_VERSION` moves last, because
 * PostgreSQL does not start without it. The journal marks the directory as ours and records progress.
 */

import { existsSync, lstatSync, mkdirSync, readdirSync, realpathSync } from "node:fs";
import { join, resolve } from "node:path";
import { without } from "../../lifecycle/record.js";
import { emptyDirectory, removeTreeSync } from "../../storage/deletion.js";
import { updateLifecycle } from "../../storage/lifecycle-file.js";
import { readNodeSettings } from "../config/settings.js";
import { moveOut, ownEntries } from "../directory/entries.js";
import { type ControlFileDetails, readControlFile } from "../formats/control-file.js";
import { type CloneCommand, CloneCommandError, cloneByCommand } from "../prepare/clone-command.js";
import { findDoubtful, recordDoubtful } from "../prepare/doubtful-databases.js";
import { installData } from "../prepare/install.js";
import { acquireToolLock, type ToolLock } from "../prepare/lock.js";
import { type Destination, NoRoomError, Room } from "../prepare/room.js";
import { readClonePhase } from "../prepare/state.js";
import { copyWalGuard } from "../prepare/wal-guard.js";
import { type Bytes, runBaseBackup } from "../server/tools.js";
import { stagingPlace } from "../volumes/mounts.js";
import { leaveCopiedWalToItsSource } from "../wal/archive-status.js";

class CloneError extends Error {
  override readonly name = "CloneError";
  constructor(
    readonly code: "CLONE_DIRECTORY_NOT_EMPTY",
    message: string,
  ) {
    super(message);
  }
}

export interface CloneOptions {
  /** Must be empty or missing, or hold an interrupted clone. An existing `pg_replica/` is kept. */
  readonly pgdata: string;
  /** By default `pg_replica/` in the data directory. */
  readonly stateDir?: string;
  readonly bindir: string;
  /** The primary (or a standby); the user needs the REPLICATION attribute. Empty if only `command` is available. */
  readonly sourceDsn: string;
  readonly onProgress?: (progress: Bytes) => void;
  readonly log?: (message: string) => void;
  /** Kilobytes per second, or 0 for no limit. */
  readonly maxRateKb?: number | undefined;
  /** Restores the clone with a command instead of pg_basebackup. */
  readonly command?: CloneCommand;
  /** Makes the clone instead of pg_basebackup, continuing with what an interrupted run has left in the directory. */
  readonly fill?: (directory: string, options: CloneOptions, lockFd: number) => Promise<void>;
  /** Use pg_basebackup if the command's clone is unusable. */
  readonly fallback?: boolean;
  /** Receives the settings in the source's `pg_replica.conf` by lower-case name, since that file is not copied. */
  readonly onLeftSettings?: (settings: ReadonlyMap<string, string>) => void;
  /** Runs when the files are in place. If it throws, the clone stays unfinished, and the next call does not clone again. */
  readonly checkClone?: (pgdata: string) => Promise<void>;
  /** Called with the name of each durable step. Tests kill the process here. */
  readonly onStep?: (name: string) => void;
}

/** Entries that a clone omits: the source's identity, logs and runtime state. */
const left: ReadonlySet<string> = new Set([
  "pg_replica",
  "pg_replica.conf",
  "pg_replica.cluster.conf",
  "pg_replica.cluster.state",
  "pgsql_tmp.pg_replica.state",
  "lost+found",
  "log",
  "pg_log",
  "current_logfiles",
  "postmaster.pid",
  "postmaster.opts",
  "standby.signal",
  "recovery.signal",
]);

/**
 * Leaves a standby that is ready to start, with the source's configuration (except `pg_replica.conf`) and no
 * primary_conninfo. Can be called again after a kill at any point.
 * @throws CloneError, NoRoomError, ToolError (with pg_basebackup's output), CloneCommandError, PrepareError `PREPARE_LOCKED`
 */
export async function clone(options: CloneOptions): Promise<ControlFileDetails> {
  const pgdata = resolve(options.pgdata);
  checkDirectory(pgdata);
  await requireRoomToClone(options);
  const state = join(pgdata, "pg_replica");
  mkdirSync(state, { recursive: true, mode: 0o700 });
  const lock = await acquireToolLock(state, options.log ?? (() => {}));
  try {
    checkDirectory(pgdata);
    const step = options.onStep ?? (() => {});
    const enter = async (phase: "copy" | "move-in") => {
      await updateLifecycle(state, (record) => ({ ...record, journal: { format: 1, kind: "clone", phase } }));
      step(`phase:${phase}`);
    };
    if (readClonePhase(pgdata) !== "move-in") {
      await enter("copy");
      await fetchData(options, pgdata, lock);
      await enter("move-in");
    }
    options.onLeftSettings?.(readNodeSettings(join(stagingPlace(pgdata), "staging")));
    await takeOver(options, pgdata, step);
    await updateLifecycle(state, (record) => without(record, "journal"));
    step("done");
    return readControlFile(pgdata);
  } finally {
    lock.release();
  }
}

function checkDirectory(pgdata: string): void {
  if (!existsSync(pgdata)) mkdirSync(pgdata, { recursive: true, mode: 0o700 });
  if (readClonePhase(pgdata) !== null) return;
  const foreign = readdirSync(pgdata).filter((name) => name !== "pg_replica" && name !== "lost+found");
  if (foreign.length === 0) return;
  const what = foreign.includes("PG_VERSION") ? "a PostgreSQL data directory" : `"${foreign.slice(0, 3).join('", "')}"`;
  const message = `${pgdata} is not empty: it contains ${what}. Nothing was changed; specify an empty directory or move this one aside`;
  throw new CloneError("CLONE_DIRECTORY_NOT_EMPTY", message);
}

interface PlannedClone extends Pick<CloneOptions, "pgdata" | "sourceDsn" | "log">, Pick<Destination, "walBytes"> {
  /** A command may share blocks with a snapshot, or put tablespaces elsewhere, so it only gets a warning. */
  readonly command?: CloneCommand | string | undefined;
}

/** Writes nothing. A source that cannot be measured only causes a warning, because there is no data to lose. @throws NoRoomError */
export async function requireRoomToClone(planned: PlannedClone): Promise<void> {
  const { sourceDsn, command, walBytes, log } = planned;
  const pgdata = resolve(planned.pgdata);
  if (sourceDsn === "" || readClonePhase(pgdata) === "move-in") return;
  const warn = (text: string) => log?.(`warning: ${text}`);
  const room = await Room.measure(sourceDsn, { pgdata, walBytes }).catch((error: unknown) => Room.unknown(error, warn));
  const staging = join(stagingPlace(pgdata), "staging");
  const shortage = room.findShortage([staging, ...linkedTablespaces(staging)]);
  if (shortage === null) return;
  if (shortage.isCertain && command === undefined) throw new NoRoomError(shortage.message);
  warn(shortage.message);
}

/** What an interrupted clone has written to other volumes. */
function linkedTablespaces(staging: string): string[] {
  const links = join(staging, "pg_tblspc");
  const paths = (existsSync(links) ? readdirSync(links) : []).map((oid) => join(links, oid));
  return paths.filter((path) => lstatSync(path).isSymbolicLink() && existsSync(path)).map((path) => realpathSync(path));
}

async function fetchData(options: CloneOptions, pgdata: string, lock: ToolLock): Promise<void> {
  const staging = join(stagingPlace(pgdata), "staging");
  if (options.fill === undefined) removeTreeSync(staging, "own");
  if (options.fill !== undefined) await options.fill(staging, options, lock.fd);
  else if (options.command === undefined || !(await restored(options, options.command, staging, lock))) {
    await baseBackup(options, staging, lock);
  }
  readControlFile(staging);
  const { sourceDsn, stateDir = join(pgdata, "pg_replica") } = options;
  await recordDoubtful(stateDir, await findDoubtful(staging, sourceDsn, (text) => options.log?.(`warning: ${text}`)));
  leaveCopiedWalToItsSource(staging);
  if (sourceDsn !== "") await copyWalGuard(sourceDsn, staging, (message) => options.log?.(message));
}

/** @returns true if the command produced a usable clone, false if another clone is needed */
async function restored(
  options: CloneOptions,
  command: CloneCommand,
  staging: string,
  lock: ToolLock,
): Promise<boolean> {
  const { bindir, log = () => {}, fallback } = options;
  try {
    await cloneByCommand({ command, target: staging, bindir, lockFd: lock.fd, log });
    // A file system snapshot also contains the source's slots and its archiver's queue.
    emptyDirectory(join(staging, "pg_replslot"), "own");
    emptyDirectory(join(staging, "pg_wal", "archive_status"), "own");
    return true;
  } catch (error) {
    if (!(error instanceof CloneCommandError) || fallback !== true) throw error;
    log(`${error.message}; cloning the primary with pg_basebackup instead`);
    removeTreeSync(staging, "own");
    await requireRoomToClone({ ...options, command: undefined });
    return false;
  }
}

async function baseBackup(options: CloneOptions, staging: string, lock: ToolLock): Promise<void> {
  await runBaseBackup({
    bindir: options.bindir,
    lockFd: lock.fd,
    onProgress: options.onProgress,
    sourceDsn: options.sourceDsn,
    target: staging,
    // An operator is adding a node, and no data is replaced.
    acceptsDamage: true,
    warn: (message) => options.log?.(`warning: ${message}`),
    maxRateKb: options.maxRateKb,
  });
}

async function takeOver(options: CloneOptions, pgdata: string, step: (name: string) => void): Promise<void> {
  const staging = join(stagingPlace(pgdata), "staging");
  if (!existsSync(staging)) return;
  const names = readdirSync(staging).filter((name) => !left.has(name));
  // Unlike a rejoin or a swap, a clone also takes the source's configuration.
  moveOut(
    staging,
    pgdata,
    (name) => step(`move-in:${name}`),
    names.filter((name) => !ownEntries.includes(name)),
  );
  installData(pgdata, staging, names, step);
  // The next call needs the source's pg_replica.conf, which is still in the staging directory.
  await options.checkClone?.(pgdata);
  removeTreeSync(staging, "own");
  step("staging-removed");
}
