/** What each node regularly does with the repository. */
import { isDeepStrictEqual } from "node:util";
import type { RepositoryContents } from "../../control/backups/contents.js";
import { BackupError } from "../../control/backups/errors.js";
import { fullBackupsToKeep, rangeOf } from "../../control/backups/listing.js";
import type { Keep } from "../../control/backups/policy.js";
import type { Range } from "../../control/backups/record.js";
import { oneRow, withConnection } from "../client/connection.js";
import { timelineName } from "../prepare/wal-chain.js";
import { readHistory } from "../wal/timeline-history.js";
import { listArchive, writeArchived } from "./archive-files.js";
import { type CatalogEntry, catalogName, readNewestEntry, recordedPeriods } from "./catalog.js";
import type { Repository } from "./config-file.js";
import { readContents } from "./contents.js";
import { type DatabaseInfo, readInfo } from "./info.js";
import { type BackupNode, forksOf, localDsn, timelineSql } from "./node.js";
import { pgbackrest, requireSupported } from "./pgbackrest.js";

interface Request {
  readonly clusterId: string;
  readonly branch: string;
  readonly startedAtMs: number;
  readonly document: unknown;
  readonly keep: Keep | null;
}

const factsSql = `
SELECT ${timelineSql} AS timeline, current_user::text AS superuser, bytes_per_wal_segment AS "segmentBytes"
  FROM pg_control_init()`;

const majorOf = ({ server }: BackupNode) => Math.floor(server.versionNum / 10_000);

/** An older major version is accepted, because the primary brings the stanza up to date. @throws BackupError */
export async function checkRepository(repository: Repository, node: BackupNode, signal: AbortSignal): Promise<void> {
  await newestDatabase(repository, node, signal);
}

async function newestDatabase(repository: Repository, node: BackupNode, signal: AbortSignal): Promise<DatabaseInfo> {
  await requireSupported(majorOf(node));
  const newest = (await readInfo(repository, { signal })).at(-1);
  if (newest === undefined) {
    const hint = 'Mount its volume. If it is lost, run "pg_replica backup setup" again.';
    throw new BackupError("bad-repository", "it is empty, or lacks this cluster's stanza", hint);
  }
  if (newest.systemIdentifier === node.server.systemIdentifier || newest.major < majorOf(node)) return newest;
  throw new BackupError("bad-repository", "its stanza belongs to another database", ownStanzaHint);
}

export const ownStanzaHint = 'Give each cluster a repository or --stanza of its own, with "pg_replica backup setup".';

/** For the primary. Returns what can be restored on its history. @throws BackupError */
export async function syncRepository(
  repository: Repository,
  node: BackupNode,
  request: Request,
  signal: AbortSignal,
): Promise<Range | null> {
  const options = { application_name: "pg_replica backup", query_timeout: 30_000 };
  const { timeline, ...facts } = await withConnection(localDsn(node), options, (client) =>
    oneRow<{ timeline: number; superuser: string; segmentBytes: number }>(client, factsSql),
  );
  let database = await newestDatabase(repository, node, signal);
  if (database.major < majorOf(node)) {
    await pgbackrest(repository, ["stanza-upgrade", "--no-online"], { signal });
    database = await newestDatabase(repository, node, signal);
  }
  const { archiveId } = database;
  const files = await listArchive(repository, archiveId, { signal, recurse: false });
  const periods = recordedPeriods(files);
  const newest = periods.at(-1);
  if (newest !== undefined && newest.timeline > timeline) {
    const message = `another cluster has written timeline ${newest.timeline} to it, but this one is on ${timeline}`;
    throw new BackupError("bad-repository", message, ownStanzaHint);
  }
  // The archiver skips the history of a timeline that began before archiving did.
  const [historyName, history] = [`${timelineName(timeline)}.history`, readHistory(node.server.pgdata, timeline)];
  if (history !== "" && !files.some(({ name }) => name === historyName)) {
    await writeArchived(repository, historyName, history, { signal });
  }
  const entry: CatalogEntry = { clusterId: request.clusterId, ...facts, document: request.document };
  const isRecorded = newest?.timeline === timeline;
  const stored = isRecorded ? await readNewestEntry(repository, archiveId, files, { signal }) : null;
  if (!isDeepStrictEqual(stored, entry)) {
    const name = catalogName(isRecorded ? newest : { ...request, timeline });
    await writeArchived(repository, name, JSON.stringify(entry), { signal });
  }
  if (request.keep !== null) await expire(repository, await readContents(repository, { signal }), request.keep, signal);
  const current = (await readContents(repository, { signal })).databases.at(-1);
  return current === undefined ? null : rangeOf({ database: current, timeline, forks: forksOf(history) });
}

async function expire(repository: Repository, contents: RepositoryContents, keep: Keep, signal: AbortSignal) {
  const [type, amount] =
    keep.unit === "days" ? ["time", keep.amount] : ["count", fullBackupsToKeep(contents, keep.amount)];
  const args = ["expire", `--repo1-retention-full-type=${type}`, `--repo1-retention-full=${amount}`];
  await pgbackrest(repository, args, { signal });
}
