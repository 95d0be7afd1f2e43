/** Makes a standby's data from the repository, which spares the primary and can be resumed. */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../../control/errors.js";
import { parseLsn } from "../../../control/values/lsn.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { findMissingSegment, segmentName } from "../../../postgres/formats/wal-chain.js";
import { readWalOf } from "../../../postgres/prepare/source.js";
import { runTool } from "../../../postgres/server/tools.js";
import { writeHistories } from "../../../postgres/wal/timeline-history.js";
import { allInOrder } from "../adapters/all-in-order.js";
import { nodeRepository, optionsOf, type Repository } from "../adapters/config-file.js";
import { backupsOn, type History, reachOf, segmentAt, timelineOfSegment } from "../state/contents.js";
import { BackupError } from "../state/errors.js";
import { planFrom, type RestorePlan } from "../state/plan.js";
import { parallelFetches } from "../state/transfers.js";
import { objectsIn } from "./backup-set.js";
import { readContents } from "./contents.js";
import { forksOf, timelineSql } from "./node.js";
import { pgbackrest, requireAnswer } from "./pgbackrest.js";
import { type RestoreOptions, restoreFiles } from "./restore.js";

export interface RepositoryClone extends Omit<RestoreOptions, "tablespaces" | "places"> {
  readonly bindir: string;
  /** The primary. */
  readonly sourceDsn: string;
  readonly systemIdentifier: string;
  /** This node's tablespace directories by OID, and a place for those that it does not have. By default, the original ones. */
  readonly spaces?: { readonly own: Readonly<Record<string, string>>; readonly others: string };
  /** Called between the backup's files and the WAL. */
  readonly beforeWal?: () => void;
  readonly log: (message: string) => void;
}

const cloneHint = "Take a new backup, or clone the primary.";

/** Leaves the newest backup on the primary's history, with the archived WAL since. Returns where replay begins. @throws BackupError */
export async function cloneFromRepository(repository: Repository, options: RepositoryClone): Promise<bigint> {
  const { directory, spaces, log } = options;
  const { history, newestTimeline } = await survey(repository, options);
  const backup = newestBackup(history);
  const plan = planFrom(history, backup, { stop: { kind: "latest" }, archivedToLsn: backup.stopLsn, newestTimeline });
  log(`restoring backup ${backup.label}`);
  // pgBackRest refuses to map a tablespace that the backup does not have.
  const oids = spaces === undefined ? [] : Object.keys((await objectsIn(repository, plan, options)).tablespaces);
  const places = Object.fromEntries(Object.entries(spaces?.own ?? {}).filter(([oid]) => oids.includes(oid)));
  await restoreFiles(repository, plan, { ...options, tablespaces: spaces?.others ?? null, places });
  options.beforeWal?.();
  await fetchArchivedWal(repository, plan, options);
  await runTool({ bindir: options.bindir, tool: "initdb", args: ["--sync-only", "-D", directory] });
  return parseLsn(backup.startLsn);
}

/** Less than the time for which a member waits for another's answer. */
const answerMs = 6000;

/** Returns null if the node's repository answers. */
export async function whyNoRepository(pgdata: string): Promise<string | null> {
  const repository = nodeRepository(pgdata);
  if (repository === null) return "this node does not have its settings yet";
  return requireAnswer(repository, answerMs).then(() => null, describeError);
}

type Primary = Pick<RepositoryClone, "sourceDsn" | "systemIdentifier">;

/** The bytes of WAL that such a clone would hold. @throws BackupError */
export async function walSinceBackup(repository: Repository, primary: Primary): Promise<number> {
  await requireAnswer(repository);
  const { history, wal } = await survey(repository, primary);
  return Number(wal.currentLsn - parseLsn(newestBackup(history).startLsn));
}

function newestBackup(history: History): RestorePlan["backup"] {
  const backup = backupsOn(history).at(-1);
  if (backup !== undefined) return backup;
  throw new BackupError("unreachable-target", "no backup is on the primary's history", cloneHint);
}

async function survey(repository: Repository, { sourceDsn, systemIdentifier }: Primary) {
  const { databases, newestTimeline, listings } = await readContents(repository);
  const database = databases.findLast((database) => database.systemIdentifier === systemIdentifier);
  if (database === undefined)
    throw new BackupError(
      "bad-repository",
      "the repository has no backup of this database",
      "Check that it is mounted.",
    );
  const connection = { application_name: "pg_replica clone", query_timeout: 30_000 };
  return withConnection(sourceDsn, connection, async (client) => {
    const { timeline } = await oneRow<{ timeline: number }>(client, `SELECT ${timelineSql} AS timeline`);
    const wal = await readWalOf(client, timeline);
    const history: History = { database, timeline, forks: forksOf(wal.history) };
    return { history, wal, newestTimeline, listings };
  });
}

/** The primary removes WAL meanwhile, so this repeats until the rest is there. */
async function fetchArchivedWal(repository: Repository, plan: RestorePlan, options: RepositoryClone): Promise<void> {
  const { directory, lockFd, log } = options;
  const walDirectory = join(directory, "pg_wal");
  for (let isFirst = true; ; isFirst = false) {
    const { history, wal, listings } = await survey(repository, options);
    const { timeline, database } = history;
    if (timeline !== plan.timeline) throw new BackupError("backup-failed", "the primary changed during the clone");
    const localFiles = new Set(readdirSync(walDirectory));
    const { segmentBytes } = database;
    const range = { startLsn: parseLsn(plan.backup.startLsn), endLsn: wal.currentLsn, localEndLsn: null };
    const files = { localFiles, sourceFiles: wal.files };
    const missing = findMissingSegment({ ...range, ...files, timeline, history: wal.history, segmentBytes });
    if (missing === null && !isFirst) return await writeHistories(directory, timeline, wal.history);
    const first = segmentAt(history, plan.backup.startLsn);
    const { segment: end } = await listings.ask(() => reachOf(history, plan.backup));
    const names = Array.from({ length: end - first }, (_, index) =>
      segmentName(timelineOfSegment(history, first + index), BigInt(first + index), BigInt(segmentBytes)),
    ).filter((name) => !localFiles.has(name));
    if (missing !== null && !names.includes(missing))
      throw new BackupError(
        "unreachable-target",
        `neither the archive nor the primary has WAL segment ${missing}`,
        cloneHint,
      );
    log(`fetching ${names.length} WAL segments from the archive`);
    const fetch = (name: string) =>
      pgbackrest(repository, [`--pg1-path=${directory}`, "archive-get", name, join(walDirectory, name)], { lockFd });
    for (const width = parallelFetches(optionsOf(repository)); names.length > 0;)
      await allInOrder(names.splice(0, width).map(fetch));
  }
}
