/** Makes a database of its own from the repository. */

import { formatLibraries, namesLibrary } from "../../../postgres/config/settings.js";
import { parseList, readStartSettings } from "../../../postgres/config/start-settings.js";
import { type Bytes, syncDataDirectory } from "../../../postgres/server/tools.js";
import type { Repository } from "../adapters/config-file.js";
import type { RestorePlan } from "../state/plan.js";
import { objectsIn } from "./backup-set.js";
import { fetchOutsideFiles, restoreOutsideFiles } from "./outside-files.js";
import { type RecoveryOptions, type RestoredCopy, recoverCopy } from "./recovery.js";
import type { Reached } from "./replay.js";
import { restoreFiles } from "./restore.js";

export interface RestoredCopyOptions extends Omit<RecoveryOptions, "onProgress"> {
  readonly onProgress?: (step: "restore" | "replay", progress: Bytes) => void;
  /** True if the copy need not survive a power failure. */
  readonly isDisposable?: boolean;
  /** Runs when the copy accepts writes. */
  readonly change?: (copy: RestoredCopy) => Promise<void>;
}

/** Restores, recovers and promotes. Leaves a data directory that was shut down cleanly. @throws BackupError */
export async function makeRestoredCopy(
  repository: Repository,
  plan: RestorePlan,
  options: RestoredCopyOptions,
): Promise<Reached> {
  const { directory, bindir, onProgress, change } = options;
  // Each request to a distant repository takes seconds, so these run beside the restore. A server that limits its
  // connections may refuse them then. They are repeated afterwards, so that this does not waste a restore of many hours.
  const run = { signal: options.signal };
  const readDetails = () => Promise.all([fetchOutsideFiles(repository, plan, run), objectsIn(repository, plan, run)]);
  const details = readDetails().catch(() => null);
  await restoreFiles(repository, plan, { ...options, onProgress: (progress) => onProgress?.("restore", progress) });
  const [outsideFiles, objects] = (await details) ?? (await readDetails());
  restoreOutsideFiles(outsideFiles, directory);
  const copy = await recoverCopy(repository, plan, {
    ...options,
    objects,
    libraries: options.libraries ?? (await librariesIn(directory)),
    onProgress: (progress) => onProgress?.("replay", progress),
  });
  try {
    await change?.(copy);
  } catch (error) {
    await copy.stop().catch(() => undefined);
    throw error;
  }
  await copy.stop();
  if (options.isDisposable !== true) await syncDataDirectory({ bindir }, directory);
  return copy.reached;
}

/** The libraries that a server's tables and indexes may need, which are all but pg_replica's. */
export async function librariesIn(pgdata: string, configFile = `${pgdata}/postgresql.conf`): Promise<string> {
  const { values } = await readStartSettings({ pgdata, configFile });
  return formatLibraries(parseList(values.get("shared_preload_libraries") ?? "").filter((name) => !namesLibrary(name)));
}
