/** Takes a backup of the primary. */

import { readdirSync } from "node:fs";
import { machine } from "node:os";
import { relative, resolve } from "node:path";
import { describeError } from "../../../control/errors.js";
import { architectureOf } from "../../../control/values/architecture.js";
import { awaitedCheckpoint } from "../../../postgres/client/awaited-checkpoint.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { scratchPrefix } from "../../../postgres/directory/strays.js";
import { describeDoubtful, nameDatabases } from "../../../postgres/prepare/doubtful-databases.js";
import { readHistory } from "../../../postgres/wal/timeline-history.js";
import type { Repository } from "../adapters/config-file.js";
import { type BackupSet, isOnHistory } from "../state/contents.js";
import { BackupError } from "../state/errors.js";
import type { BackupKind, JobResult } from "../state/record.js";
import { doubtfulInBackup } from "./copied-database.js";
import {
  architectureAnnotation,
  type DatabaseInfo,
  describeIndex,
  doubtAnnotation,
  jobAnnotation,
  listBackupDirectory,
  readIndex,
  withBackups,
} from "./info.js";
import { awaitChosen, type BackupNode, forksOf, localDsn, loginEnvironment, timelineSql } from "./node.js";
import { saveOutsideFiles } from "./outside-files.js";
import { pgbackrest, requireSupported } from "./pgbackrest.js";

interface Request {
  readonly kind: BackupKind;
  /** The same for each attempt at one job. */
  readonly name: string;
  readonly signal: AbortSignal;
  readonly onPercent: (percent: number) => void;
}

const warningsKept = 5;
/** These follow from the way in which pg_replica runs pgBackRest. */
const expectedWarning = /repo1-retention-|enabling delta checksum|cannot be resumed|exclude special file/;

/** Removes no backups, because this server may have been replaced by the time it finishes. @throws BackupError */
export async function takeBackup(repository: Repository, node: BackupNode, request: Request): Promise<JobResult> {
  const { pgdata, versionNum, systemIdentifier } = node.server;
  const { name, signal, onPercent } = request;
  await requireSupported(Math.floor(versionNum / 10_000));
  const timeline = await checkpointedTimeline(node);
  await awaitChosen(node, timeline, signal);
  const history = { timeline, forks: forksOf(readHistory(pgdata, timeline)) };
  const isUsable = (backup: BackupSet | undefined) => backup !== undefined && isOnHistory(history, backup);
  const backupsIn = (databases: readonly DatabaseInfo[]) =>
    databases.findLast((database) => database.systemIdentifier === systemIdentifier)?.backups ?? [];
  // Checking a backup takes a request. A full backup builds on none, so only an earlier attempt at it matters.
  const readEarlier = async () => {
    const index = await readIndex(repository, { signal });
    const listed = index.listed.filter(
      ({ annotation }) => request.kind !== "full" || annotation?.[jobAnnotation] === name,
    );
    return backupsIn(await withBackups(repository, { ...index, listed }, { signal }));
  };
  const isResult = (backup: BackupSet) => backup.job === name && isUsable(backup);

  const warnings: string[] = [];
  const onWarning = (warning: string) => expectedWarning.test(warning) || warnings.push(warning.slice(0, 300));

  const backUp = async (kind: BackupKind, labels: readonly string[]): Promise<BackupSet> => {
    const args = [
      "backup",
      `--type=${kind}`,
      `--annotation=${jobAnnotation}=${name}`,
      `--annotation=${architectureAnnotation}=${architectureOf(machine())}`,
      "--no-expire-auto",
      // A replaced primary may still be writing to the unfinished backup.
      "--no-resume",
      ...excluded(node).map((path) => `--exclude=${path}`),
    ];
    const zone = labelZone(labels, Date.now());
    const environment = { ...loginEnvironment(node), TZ: zone };
    const remoteProgress = () => awaitedCheckpoint(localDsn(node), "pgBackRest");
    await pgbackrest(repository, args, { signal, onPercent, onWarning, environment, remoteProgress });
    const result = backupsIn(describeIndex(await readIndex(repository, { signal }))).findLast(isResult);
    if (result === undefined) throw new BackupError("backup-failed", "the repository does not list the new backup");
    return result;
  };

  const [before, labels] = await Promise.all([
    readEarlier(),
    listBackupDirectory(repository, null, { signal }),
    saveOutsideFiles(repository, node.server, timeline, { signal }),
  ]);
  let taken: BackupSet | undefined = before.findLast(isResult);
  const databases = taken === undefined ? await databaseVersions(node) : [];
  if (taken === undefined) {
    // pgBackRest builds on the newest backup, which would tie this one to an abandoned history.
    const hasBase = isUsable(before.at(-1)) && isUsable(before.findLast(({ kind }) => kind === "full"));
    taken = await backUp(hasBase ? request.kind : "full", labels);
  }
  const mayHaveCopies = (await databaseVersions(node)).some((version) => !databases.includes(version));
  const doubtful = mayHaveCopies ? await doubtfulInBackup(repository, pgdata, taken, signal) : [];
  if (doubtful.length > 0) {
    const doubt = describeDoubtful(await nameDatabases(localDsn(node), doubtful));
    const args = ["annotate", `--set=${taken.label}`, `--annotation=${doubtAnnotation}=${doubt}`];
    await pgbackrest(repository, args, { signal }).catch((error: unknown) =>
      warnings.unshift(`a restore will not repeat that warning: ${describeError(error)}`),
    );
    warnings.unshift(`after a restore, ${doubt}. Take another backup if you need them`);
  }
  const omitted = warnings.splice(warningsKept).length;
  if (omitted > 0) warnings.push(`pgBackRest gave ${omitted} more warnings`);
  return { label: taken.label, kind: taken.kind, bytes: taken.bytes, text: warnings.join("\n") };
}

/** A database that is created or moved gets a new row version. Only then does a backup's WAL have to be read. */
function databaseVersions(node: BackupNode): Promise<string[]> {
  const sql = "SELECT array_agg(concat_ws(' ', oid, xmin)) AS versions FROM pg_database";
  return withConnection(localDsn(node), { application_name: "pg_replica backup" }, async (client) => {
    return (await oneRow<{ versions: string[] }>(client, sql)).versions;
  });
}

/**
 * A label is the local time, and pgBackRest fails unless it follows all others. Every node therefore uses UTC, or a zone
 * just far enough to the east of it while an earlier label is still ahead.
 */
export function labelZone(labels: readonly string[], nowMs: number): string {
  const aheadMinutes = labels.map((label) => {
    const [, year, month, day, ...time] = /(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d)[FDI]$/.exec(label) ?? [];
    return year === undefined ? 0 : (Date.parse(`${year}-${month}-${day}T${time.join(":")}Z`) - nowMs) / 60_000;
  });
  const minutes = Math.ceil(Math.max(0, ...aheadMinutes));
  return `UTC-${Math.floor(minutes / 60)}:${String(minutes % 60).padStart(2, "0")}`;
}

/** pgBackRest reads the timeline from pg_control, which keeps the old one until the first checkpoint after a promotion. */
function checkpointedTimeline(node: BackupNode): Promise<number> {
  const sql = `SELECT ${timelineSql} AS timeline, timeline_id AS recorded FROM pg_control_checkpoint()`;
  return withConnection(localDsn(node), { application_name: "pg_replica backup" }, async (client) => {
    const { timeline, recorded } = await oneRow<{ timeline: number; recorded: number }>(client, sql);
    if (timeline !== recorded) await client.query("CHECKPOINT");
    return timeline;
  });
}

/** The node's identity, its votes, the repository's secrets, and copies on their way in or out. */
function excluded({ server: { pgdata }, stateDir }: BackupNode): string[] {
  const state = relative(pgdata, resolve(pgdata, stateDir));
  const scratch = readdirSync(pgdata).filter((name) => name.startsWith(scratchPrefix));
  const own = ["pg_replica", "pg_replica.staging", "lost+found", ...scratch];
  return [...new Set(state === "" || state.startsWith("../") ? own : [...own, state])];
}
