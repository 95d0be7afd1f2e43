/** The part of a re-clone that is specific to the backup repository as its source. */

import { mkdirSync, renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { catchUp } from "../../../postgres/prepare/other-sources.js";
import type { Rejoin } from "../../../postgres/prepare/rejoin.js";
import type { RepositoryJob } from "../../../postgres/prepare/repository.js";
import { incoming } from "../../../postgres/prepare/spaces.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import type { Repository } from "../adapters/config-file.js";
import { configFileName } from "../state/shell-commands.js";
import { cloneFromRepository, walSinceBackup } from "../tasks/clone.js";

const repositoryOf = ({ pgdata }: Rejoin): Repository => ({ configFile: join(pgdata, configFileName) });

export function walBytes({ rejoin, intent: { systemIdentifier }, primary }: RepositoryJob): Promise<number> {
  return walSinceBackup(repositoryOf(rejoin), { sourceDsn: primary.dsn, systemIdentifier });
}

/** Works in a directory that a killed `prepare` leaves for the next. A failure removes it, so that another source is tried. */
export async function restore({ rejoin, intent, primary, layout }: RepositoryJob): Promise<void> {
  const { pgdata, resumable: directory } = rejoin;
  const useWalVolume = () => {
    if (layout.walDirectory === null) return;
    const volume = incoming(pgdata, layout.walDirectory);
    removeTreeSync(join(directory, "pg_wal"), "own");
    mkdirSync(volume, { recursive: true, mode: 0o700 });
    symlinkSync(volume, join(directory, "pg_wal"));
  };
  try {
    const startLsn = await cloneFromRepository(repositoryOf(rejoin), {
      ...rejoin.tool,
      directory,
      sourceDsn: primary.dsn,
      systemIdentifier: intent.systemIdentifier,
      spaces: { own: layout.tablespaces, others: join(pgdata, "pg_replica.spaces") },
      onProgress: rejoin.progress("re-clone"),
      beforeWal: useWalVolume,
      log: (message) => rejoin.info(message),
    });
    rejoin.step("restored");
    renameSync(directory, rejoin.stagingNew);
    await catchUp(rejoin, intent, primary, startLsn);
  } finally {
    rejoin.removeResumable();
  }
}
