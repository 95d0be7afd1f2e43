/** Restores the files of a backup into a directory of their own. */

import { existsSync, mkdirSync, statfsSync } from "node:fs";
import { availableParallelism } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Deadline } from "../../../postgres/deadline.js";
import { changeSettingsFile } from "../../../postgres/formats/config-file.js";
import { endAtOnce, serversIn } from "../../../postgres/os/processes.js";
import type { Bytes } from "../../../postgres/server/tools.js";
import { endBackgroundTransfers } from "../../../postgres/wal/background-transfers.js";
import { emptyDirectory } from "../../../storage/deletion.js";
import { removeFileSync } from "../../../storage/durable-file.js";
import { availableBytes } from "../../../storage/free-space.js";
import { optionsOf, type Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import { earlierBackupHint, type RestorePlan } from "../state/plan.js";
import { parallelRestoreOptions } from "../state/transfers.js";
import { withScratch } from "./archive-files.js";
import { workDirectory } from "./fetch-script.js";
import { pgbackrest, type RunOptions, requireSupported } from "./pgbackrest.js";

export interface RestoreOptions extends RunOptions {
  /** Whatever it holds is replaced, so it must never be a node's data directory. */
  readonly directory: string;
  /** Gets a subdirectory for each tablespace, and must be outside `directory`. Null keeps their original locations. */
  readonly tablespaces: string | null;
  /** Directories for single tablespaces, by OID. The backup must have each of them. */
  readonly places?: Readonly<Record<string, string>>;
  /** Copies several files at a time, unless the operator has set process-max. */
  readonly isParallel?: boolean;
  readonly onProgress?: ((progress: Bytes) => void) | undefined;
}

const serverExitMs = 10_000;

/** Continues an earlier attempt, and then fetches only the files that differ. Leaves no recovery settings. @throws BackupError */
export async function restoreFiles(repository: Repository, plan: RestorePlan, options: RestoreOptions): Promise<void> {
  const { directory, tablespaces, places = {}, onProgress, signal, lockFd } = options;
  await requireSupported(plan.major);
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  await endServersIn(directory);
  removeFileSync(join(directory, "postmaster.pid"));
  // pgBackRest compares files only in what it recognizes as a data directory.
  const isResumed = ["PG_VERSION", "backup.manifest"].some((name) => existsSync(join(directory, name)));
  if (!isResumed) emptyDirectory(directory, "own");
  const args = [
    "restore",
    `--pg1-path=${directory}`,
    `--set=${plan.backup.label}`,
    // With any other type, pgBackRest would compare the backup with the newest timeline.
    "--type=immediate",
    isResumed ? "--delta" : "--no-delta",
    ...(options.isParallel ? parallelRestoreOptions(optionsOf(repository), availableParallelism()) : []),
    ...(tablespaces === null ? [] : [`--tablespace-map-all=${tablespaces}`]),
    ...Object.entries(places).map(([oid, path]) => `--tablespace-map=${oid}=${path}`),
  ];
  const totalBytes = plan.backup.bytes;
  const onPercent = (percent: number) =>
    onProgress?.({ doneBytes: Math.round((totalBytes * percent) / 100), totalBytes });
  // A restore takes a lock and empties the spool directory, neither of which may be the live server's.
  await withScratch((scratch) => {
    const environment = { PGBACKREST_LOCK_PATH: scratch, PGBACKREST_SPOOL_PATH: scratch };
    return pgbackrest(repository, args, { signal, lockFd, onPercent, environment });
  }).catch((error: unknown) => {
    if (!(error instanceof BackupError)) throw error;
    const message = `could not restore backup ${plan.backup.label}: ${error.message}`;
    throw new BackupError(error.code, message, error.hint || earlierBackupHint);
  });
  for (const name of ["recovery.signal", "standby.signal"]) removeFileSync(join(directory, name));
  const written = { restore_command: null, recovery_target: null, recovery_target_timeline: null };
  changeSettingsFile(join(directory, "postgresql.auto.conf"), written);
}

/** Kills a private server that outlived an earlier attempt, and whatever fetches WAL for it. */
export async function endServersIn(directory: string): Promise<void> {
  for (const deadline = new Deadline(serverExitMs); ; await sleep(20)) {
    const pids = serversIn(directory);
    if (pids.length === 0) return void (await endBackgroundTransfers(join(directory, workDirectory)));
    if (deadline.passed) throw new BackupError("backup-failed", `process ${pids[0]} still uses "${directory}"`);
    for (const pid of pids) endAtOnce(pid);
  }
}

/** A restore must not fill a volume that a server uses. The margin is for replay. @throws BackupError */
export function requireRoom(directory: string, { backup }: RestorePlan, hint: string): void {
  let path = directory;
  while (!existsSync(path)) path = dirname(path);
  const freeBytes = availableBytes(statfsSync(path));
  const [needed, free] = [backup.bytes * 1.2, freeBytes].map((bytes) => Math.ceil(bytes / 2 ** 20));
  if (Number(free) >= Number(needed)) return;
  throw new BackupError("no-space", `the restore needs ${needed} MB, but "${path}" has ${free} MB free`, hint);
}
