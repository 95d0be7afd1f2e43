/** Tries a repository before the cluster uses it. The nodes pass a random word from one to the next through it. */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../../control/errors.js";
import { withConnection } from "../../../postgres/client/connection.js";
import { readOriginals } from "../../../postgres/directory/originals.js";
import { newestTimeline } from "../../../postgres/formats/wal-chain.js";
import { allInOrder } from "../adapters/all-in-order.js";
import { BackupError } from "../state/errors.js";
import { clusterTag, writerOf } from "../state/ownership.js";
import type { RepositorySettings } from "../state/repository.js";
import { listArchive, readArchived, withRepository, writeArchived } from "./archive-files.js";
import { recordedPeriods } from "./catalog.js";
import { listingOf, readContents } from "./contents.js";
import { readDatabases } from "./info.js";
import { type BackupNode, localDsn } from "./node.js";
import { pgbackrest, requireAnswer, versionFindings } from "./pgbackrest.js";
import { environmentFindings, ownStanzaHint } from "./sync.js";

interface Probe {
  readonly settings: RepositorySettings;
  readonly creates: boolean;
  readonly expects: string | null;
  readonly writes: string;
  readonly owner?: string | undefined;
}

const probeFile = "pg_replica.probe";
const sharingHint = "Every data node must reach the same files there, for example through NFS.";

/** pgBackRest checks an option only for the commands that use it. */
const commandsInUse = ["backup", "expire", "restore", "archive-push", "archive-get"];

/** Tries the settings on this node, and returns what the repository holds. It writes nothing. @throws BackupError */
export async function surveyRepository(node: BackupNode, settings: RepositorySettings, signal: AbortSignal) {
  const [overridden] = environmentFindings();
  if (overridden !== undefined) throw new BackupError("bad-repository", overridden.problem, overridden.fix);
  const login = { application_name: "pg_replica backup", query_timeout: 30_000 };
  await withConnection(localDsn(node), login, (client) => client.query("SELECT")).catch((error: unknown) => {
    const hint = 'Admit the user of pg_replica.advertise_dsn with a "local" rule in pg_hba.conf.';
    throw new BackupError("backup-failed", `a backup could not log in: ${describeError(error)}`, hint);
  });
  return withRepository(settings, node.server.pgdata, async (repository) => {
    // This parses the options as the command itself would.
    await allInOrder(commandsInUse.map((command) => pgbackrest(repository, ["help", command], { signal })));
    await requireAnswer(repository, undefined, { signal });
    await pgbackrest(repository, ["info"], { signal, isStrict: true });
    const contents = await readContents(repository, { signal });
    const foreign = contents.databases.flatMap(({ backups }) => backups.filter(({ job }) => job === null));
    const cautions = (await versionFindings(repository)).map(({ problem, fix }) => `${problem}. ${fix}`);
    return { ...(await listingOf(contents)), foreign: foreign.length, cautions };
  });
}

/** @throws BackupError */
export function probeRepository({ server }: BackupNode, probe: Probe, signal: AbortSignal): Promise<void> {
  const { settings, creates, expects, writes, owner } = probe;
  if (`${settings.location}/`.startsWith(join(server.pgdata, "/"))) {
    throw new BackupError("bad-repository", "the repository cannot be inside the data directory");
  }
  return withRepository(settings, server.pgdata, async (repository) => {
    let database = (await readDatabases(repository, { signal })).at(-1);
    if (database === undefined && creates) {
      await pgbackrest(repository, ["stanza-create", "--no-online"], { signal });
      database = (await readDatabases(repository, { signal })).at(-1);
    }
    const unseen = new BackupError("bad-repository", `${settings.location} lacks what another node wrote`, sharingHint);
    if (database === undefined) throw unseen;
    if (database.systemIdentifier !== server.systemIdentifier) {
      const message = `stanza "${settings.stanza}" in ${settings.location} belongs to another database`;
      throw new BackupError("bad-repository", message, ownStanzaHint);
    }
    const files = await listArchive(repository, database.archiveId, { signal, recurse: false });
    const names = files.map(({ name }) => name);
    // A copy has its original's system identifier, and usually a later timeline, so it passes the other checks.
    const originals = readOriginals(server.pgdata).map(({ clusterId }) => clusterTag(clusterId));
    if (recordedPeriods(files).some(({ branch }) => originals.some((tag) => branch?.startsWith(tag)))) {
      const message = `stanza "${settings.stanza}" in ${settings.location} belongs to the cluster that this one was copied from`;
      throw new BackupError("bad-repository", message, ownStanzaHint);
    }
    if (creates && newestTimeline(names) > newestTimeline(readdirSync(join(server.pgdata, "pg_wal")))) {
      const message = `another copy of this database has written timeline ${newestTimeline(names)} to ${settings.location}`;
      throw new BackupError("bad-repository", message, ownStanzaHint);
    }
    // A restored database or a promoted standby cluster would archive beside the original, and expire its backups.
    const lastWriter = writerOf(recordedPeriods(files), Number.POSITIVE_INFINITY);
    if (owner !== undefined && lastWriter !== undefined && lastWriter !== clusterTag(owner)) {
      const message = `stanza "${settings.stanza}" in ${settings.location} has the backups of another cluster with this database`;
      const hint = "Choose another --stanza. If that cluster will never run again, add --replace-original instead.";
      throw new BackupError("bad-repository", message, hint);
    }
    if (expects !== null) {
      const found =
        names.includes(probeFile) && (await readArchived(repository, database.archiveId, probeFile, { signal }));
      if (found !== expects) throw unseen;
    }
    await writeArchived(repository, probeFile, writes, { signal });
  });
}
