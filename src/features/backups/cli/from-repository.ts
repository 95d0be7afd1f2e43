/** The part of a full copy that is specific to the backup repository as its source. */
import { mkdirSync, renameSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { catchUp } from "../../../postgres/prepare/other-sources.js";
import type { Rejoin } from "../../../postgres/prepare/rejoin.js";
import type { Source } from "../../../postgres/prepare/source.js";
import { incoming } from "../../../postgres/prepare/spaces.js";
import type { Layout } from "../../../postgres/prepare/state.js";
import type { RejoinIntent } from "../../../postgres/types.js";
import type { Repository } from "../process/config-file.js";
import { cloneFromRepository } from "../tasks/clone.js";

/** Works in a directory that a killed `prepare` leaves for the next. A failure removes it, so that another source is tried. */
export async function restoreFromRepository(
  rejoin: Rejoin,
  intent: RejoinIntent,
  job: { readonly primary: Source; readonly layout: Layout; readonly repository: Repository },
): Promise<void> {
  const { primary, layout, repository } = job;
  const { pgdata, resumable: directory } = rejoin;
  const useWalVolume = () => {
    if (layout.walDirectory === null) return;
    const volume = incoming(pgdata, layout.walDirectory);
    rmSync(join(directory, "pg_wal"), { recursive: true });
    mkdirSync(volume, { recursive: true, mode: 0o700 });
    symlinkSync(volume, join(directory, "pg_wal"));
  };
  try {
    const startLsn = await cloneFromRepository(repository, {
      ...rejoin.tool,
      directory,
      sourceDsn: primary.dsn,
      systemIdentifier: intent.systemIdentifier,
      spaces: { own: layout.tablespaces, others: join(pgdata, "pg_replica.spaces") },
      onProgress: rejoin.progress("rebuild"),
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
