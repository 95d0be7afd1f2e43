/** What each node regularly does with the repository. */
import { isDeepStrictEqual } from "node:util";
import { type Finding, warning } from "../../../control/values/findings.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { segmentOf, timelineName } from "../../../postgres/formats/wal-chain.js";
import { timelinesInArchive } from "../../../postgres/wal/chosen-timeline.js";
import { readHistory } from "../../../postgres/wal/timeline-history.js";
import { type Repository, readConfig } from "../adapters/config-file.js";
import { backupsOn, type History, type StoredDatabase, type WalDamage } from "../state/contents.js";
import { BackupError } from "../state/errors.js";
import { chooseExpiry, type Retention } from "../state/expiry.js";
import { describeDamage, describeDoubt, rangeOf } from "../state/listing.js";
import type { Range } from "../state/record.js";
import { hostCheckOption } from "../state/repository.js";
import { listArchive, writeArchived } from "./archive-files.js";
import type { ArchiveListings } from "./archive-listing.js";
import {
  type CatalogEntry,
  catalogName,
  damageName,
  readNewestEntry,
  recordDamage,
  recordedPeriods,
} from "./catalog.js";
import { readContents } from "./contents.js";
import { completeBackups, type DatabaseIdentity, listBackupDirectory, readDatabases } from "./info.js";
import { awaitChosen, type BackupNode, forksOf, localDsn, timelineSql } from "./node.js";
import { pgbackrest, requireSupported, versionFindings } from "./pgbackrest.js";

interface Request {
  readonly clusterId: string;
  readonly branch: string;
  readonly startedAtMs: number;
  readonly document: unknown;
  readonly retention: Retention;
  readonly expires: boolean;
  readonly damagedWal: readonly WalDamage[];
}

const factsSql = `
SELECT ${timelineSql} AS timeline, current_user::text AS superuser, bytes_per_wal_segment AS "segmentBytes"
  FROM pg_control_init()`;

/** The position comes first, so that a segment that is completed meanwhile is not passed over. */
const unsentSql = `
SELECT least(substr(pg_walfile_name(pg_current_wal_lsn()), 9) COLLATE "C",
             (SELECT min(substr(name, 9, 16) COLLATE "C") FROM pg_ls_archive_statusdir()
               WHERE name ~ '^[0-9A-F]{24}[.](ready|deferred)$')) AS place`;

const majorOf = ({ server }: BackupNode) => Math.floor(server.versionNum / 10_000);

/**
 * Checks that the repository belongs to this cluster. An older major version is accepted, because the primary upgrades
 * the stanza.
 * @throws BackupError
 */
export async function checkRepository(
  repository: Repository,
  node: BackupNode,
  signal: AbortSignal,
): Promise<Finding[]> {
  await newestDatabase(repository, node, signal);
  return nodeFindings(repository);
}

async function nodeFindings(repository: Repository): Promise<Finding[]> {
  return [...environmentFindings(), ...(await versionFindings(repository))];
}

/**
 * Reports pgBackRest options in the server's environment. archive_command inherits them, and would then use other
 * settings than the backups do.
 */
export function environmentFindings(): Finding[] {
  const names = Object.keys(process.env).filter((name) => /^PGBACKREST_(?!STANZA$|CONFIG$|LOG_)/.test(name));
  if (names.length === 0) return [];
  const problem = `the server's environment overrides the backup settings with ${names.join(", ")}`;
  const fix = 'Remove that from the service and restart it. Give pgBackRest\'s options to "pg_replica backup setup".';
  return [warning("backup", "environment", problem, fix)];
}

async function newestDatabase(
  repository: Repository,
  node: BackupNode,
  signal: AbortSignal,
): Promise<DatabaseIdentity> {
  await requireSupported(majorOf(node));
  const newest = (await readDatabases(repository, { signal })).at(-1);
  if (newest === undefined) {
    const hint = 'Mount its volume. If it is lost, run "pg_replica backup setup" again.';
    throw new BackupError("bad-repository", "it is empty, or lacks this cluster's stanza", hint);
  }
  if (newest.systemIdentifier === node.server.systemIdentifier || newest.major < majorOf(node)) return newest;
  throw new BackupError("bad-repository", "its stanza belongs to another database", ownStanzaHint);
}

export const ownStanzaHint = 'Give each cluster a repository or --stanza of its own, with "pg_replica backup setup".';

/**
 * For the primary. Returns what can be restored on its history.
 * @param onRecorded called when the repository is ready for a backup. Only the search for gaps is left then.
 * @throws BackupError
 */
export async function syncRepository(
  repository: Repository,
  node: BackupNode,
  request: Request,
  signal: AbortSignal,
  onRecorded?: () => void,
): Promise<{ range: Range | null; findings: Finding[] }> {
  const options = { application_name: "pg_replica backup", query_timeout: 30_000 };
  const { timeline, place, ...facts } = await withConnection(localDsn(node), options, async (client) => ({
    ...(await oneRow<{ timeline: number; superuser: string; segmentBytes: number }>(client, factsSql)),
    ...(await oneRow<{ place: string }>(client, unsentSql)),
  }));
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
  // Expire first, because nothing can be written to a full repository. A failure is thrown only after the records are
  // written.
  const expiry = request.expires ? expire(repository, request, signal) : null;
  await expiry?.catch(() => undefined);
  await awaitChosen(node, timeline, signal);
  // Archive the history file if it is missing. The archiver skips that of a timeline that began before archiving did.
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
  // Record a gap wherever the archive has another history under an ancestor's timeline ID. Replay would read that
  // history's files, so this one can be restored only from a later backup.
  const { foreign: foreignTimelines } = timelinesInArchive(node.server.pgdata);
  const forks = forksOf(history);
  const unarchived = forks
    .filter((fork) => foreignTimelines.includes(fork.timeline))
    .map(({ lsn }) => ({ timeline, lsn }));
  for (const damage of [...request.damagedWal, ...unarchived]) {
    if (!files.some(({ name }) => name === damageName(damage))) await recordDamage(repository, damage, { signal });
  }
  await expiry;
  onRecorded?.();
  const contents = await readContents(repository, { signal, clusterId: request.clusterId });
  const current = contents.databases.at(-1);
  if (current === undefined) return { range: null, findings: [] };
  // A segment that this primary no longer has to archive will not arrive.
  const unsent = Number(segmentOf(timelineName(timeline) + place, BigInt(facts.segmentBytes)));
  const own = {
    database: current.unsentFrom === undefined ? current : { ...current, unsentFrom: unsent },
    timeline,
    forks,
  };
  const { range, foreign } = await askAndRemember(contents.listings, own, () => ({
    range: rangeOf(own),
    foreign: chooseExpiry(contents, request.retention, Date.now())?.foreign ?? [],
  }));
  return {
    range,
    findings: [...(await nodeFindings(repository)), ...repositoryFindings(repository, current, foreign)],
  };
}

/** With a visit every hour, this covers 144 directories a day, or 25 days of one segment a minute. */
const rechecksPerVisit = 6;
/** The first reading of a large archive saves its work at this many new listings, in case it is interrupted. */
const listingsPerSave = 9;

/** Answers `question` from present listings of the WAL since the newest backup of `history`, and saves the listings. */
export async function askAndRemember<T>(
  listings: ArchiveListings,
  history: History,
  question: () => T,
  nowMs = Date.now(),
): Promise<T> {
  // A repository that is full can still be restored from, so a failure here only costs time later.
  const save = () => listings.save().catch(() => undefined);
  listings.onListed = async () => (listings.unsaved >= listingsPerSave ? save() : undefined);
  const newest = backupsOn(history).at(-1);
  if (newest !== undefined) await listings.recheckSince(history.database.archiveId, newest);
  await listings.recheck(rechecksPerVisit, nowMs);
  const answer = await listings.ask(question);
  await save();
  return answer;
}

function repositoryFindings(repository: Repository, database: StoredDatabase, foreign: readonly string[]): Finding[] {
  const { backups, damaged = [], incomplete = [] } = database;
  const { options } = readConfig(repository);
  const newest = backups.at(-1)?.label ?? "";
  const findings: Finding[] = [];
  const report = (subject: string, problem: string, fix: string) =>
    findings.push(warning("backup", subject, problem, fix));
  if (damaged.includes(newest)) {
    const fix =
      '"pg_replica backup now" names the files. Switch over to a standby that can read them, and take a full backup.';
    report("pages", describeDamage(newest), fix);
  }
  const doubt = database.doubts?.get(newest);
  if (doubt !== undefined)
    report("databases", describeDoubt(newest, doubt), 'If you need them, run "pg_replica backup now --type incr".');
  if (incomplete.length > 0) {
    const fix =
      'Let nothing else delete from the repository, such as a lifecycle rule, and run "pg_replica backup now".';
    report("files", `files of backup ${incomplete[0]} have been removed from the repository`, fix);
  }
  if (foreign.length > 0) {
    const problem = `backup ${foreign[0]} was not taken by pg_replica, so it and all later WAL never expire`;
    report("backup.keep", problem, 'Set "backup.keep", which then applies to every backup.');
  }
  if (options.has("repo1-cipher-pass") && (options.get("repo1-cipher-type") ?? "none") === "none") {
    const fix = 'Run "pg_replica backup setup" with a new repository and --passphrase-file.';
    report("encryption", "the repository is not encrypted, although repo1-cipher-pass is set", fix);
  }
  if (options.get(hostCheckOption) === "none") {
    const fix = `Repeat "pg_replica backup setup" without ${hostCheckOption}.`;
    report("host key", "the SFTP server's key is not checked, so another machine could receive the backups", fix);
  }
  return findings;
}

/** Removes backups by name, because pgBackRest's own retention would count those that cannot be restored. */
async function expire(repository: Repository, { retention, clusterId }: Request, signal: AbortSignal): Promise<void> {
  const contents = await readContents(repository, { signal, clusterId });
  const choose = () => contents.listings.ask(() => chooseExpiry(contents, retention, Date.now()));
  // No backup is removed in favor of one whose WAL is only remembered.
  if ((await choose())?.expired.length) contents.listings.forget();
  const expiry = await choose();
  if (expiry === null) return;
  const listFulls = async () =>
    (await listBackupDirectory(repository, null, { signal })).filter((name) => /^\d{8}-\d{6}F$/.test(name));
  // Check first that the full backups are readable, so that a good one is never removed in favor of an unreadable one.
  if (expiry.expired.length > 0) await completeBackups(repository, await listFulls(), "fail", { signal });
  for (const label of expiry.expired) await pgbackrest(repository, ["expire", `--set=${label}`], { signal });
  // Finally, expire with a retention equal to the number of backups left. That removes only unfinished backups, and the
  // WAL before the oldest backup.
  const fulls = await listFulls();
  // Do not count still older backups that have no place in the WAL, so that they go with the first backup that expires.
  const [oldest] =
    retention.isChosen && expiry.expired.length > 0 ? contents.databases.flatMap(({ backups }) => backups) : [];
  const kept = fulls.filter((label) => label >= (oldest?.label ?? ""));
  const { length } = await completeBackups(repository, kept, "fail", { signal });
  await pgbackrest(repository, ["expire", `--repo1-retention-full=${length}`], { signal });
}
