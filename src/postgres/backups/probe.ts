/** Tries a repository before the cluster uses it. The nodes pass a random word from one to the next through it. */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { BackupError } from "../../control/backups/errors.js";
import type { RepositorySettings } from "../../control/backups/repository.js";
import { newestTimeline } from "../prepare/wal-chain.js";
import { listArchive, readArchived, withRepository, writeArchived } from "./archive-files.js";
import { readInfo } from "./info.js";
import type { BackupNode } from "./node.js";
import { pgbackrest } from "./pgbackrest.js";
import { ownStanzaHint } from "./sync.js";

interface Probe {
  readonly settings: RepositorySettings;
  readonly creates: boolean;
  readonly expects: string | null;
  readonly writes: string;
}

const probeFile = "pg_replica.probe";
const sharingHint = "Every data node must reach the same files there, for example through NFS.";

/** @throws BackupError */
export function probeRepository({ server }: BackupNode, probe: Probe, signal: AbortSignal): Promise<void> {
  const { settings, creates, expects, writes } = probe;
  if (`${settings.location}/`.startsWith(join(server.pgdata, "/"))) {
    throw new BackupError("bad-repository", "the repository cannot be inside the data directory");
  }
  return withRepository(settings, server.pgdata, async (repository) => {
    let database = (await readInfo(repository, { signal, isStrict: true })).at(-1);
    if (database === undefined && creates) {
      await pgbackrest(repository, ["stanza-create", "--no-online"], { signal });
      database = (await readInfo(repository, { signal })).at(-1);
    }
    const unseen = new BackupError("bad-repository", `${settings.location} lacks what another node wrote`, sharingHint);
    if (database === undefined) throw unseen;
    if (database.systemIdentifier !== server.systemIdentifier) {
      const message = `stanza "${settings.stanza}" in ${settings.location} belongs to another database`;
      throw new BackupError("bad-repository", message, ownStanzaHint);
    }
    const names = (await listArchive(repository, database.archiveId, { signal, recurse: false })).map(
      ({ name }) => name,
    );
    if (creates && newestTimeline(names) > newestTimeline(readdirSync(join(server.pgdata, "pg_wal")))) {
      const message = `another copy of this database has written timeline ${newestTimeline(names)} to ${settings.location}`;
      throw new BackupError("bad-repository", message, ownStanzaHint);
    }
    if (expects !== null) {
      const found =
        names.includes(probeFile) && (await readArchived(repository, database.archiveId, probeFile, { signal }));
      if (found !== expects) throw unseen;
    }
    await writeArchived(repository, probeFile, writes, { signal });
  });
}
