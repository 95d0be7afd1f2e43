/** Upgrades the stopped primary's data into a new directory. The old one stays usable until the commit. */

import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Lsn } from "../../../control/values/lsn.js";
import { formatLsn, parseLsn } from "../../../control/values/lsn.js";
import { staleIndexesFile } from "../../../postgres/checks/stale-indexes.js";
import { createStandbySignal } from "../../../postgres/config/standby-signal.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { newestTimeline, timelineName } from "../../../postgres/formats/wal-chain.js";
import { archiveQueue } from "../../../postgres/prepare/archive.js";
import { waitForShutdownCheckpoint } from "../../../postgres/server/postmaster.js";
import { syncDataDirectory } from "../../../postgres/server/tools.js";
import { stagingPlace } from "../../../postgres/volumes/mounts.js";
import { describeFiles, filesToArchive } from "../../../postgres/wal/archive-status.js";
import { readHistory } from "../../../postgres/wal/timeline-history.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { UpgradeError } from "./errors.js";
import {
  beginChanges,
  lostBackupRoles,
  moveToStaging,
  restoreStartOptions,
  revokeBackupGrant,
  savedSlots,
} from "./journal.js";
import { recordStamps, requireFitForNew } from "./linked-files.js";
import { describeUpgrade, findLinks } from "./manifest.js";
import { writeParcel } from "./parcel.js";
import { runPgUpgrade } from "./pg-upgrade.js";
import { tryStart } from "./scratch-cluster.js";
import { runStatements } from "./single-user.js";
import { createSlotSql, hideSlots, requireKnownSlots, slotNames } from "./slots.js";
import { readProgress, type Statement } from "./subscriptions.js";
import type { Converted } from "./types.js";
import { runUpgradeTool, type ToolContext } from "./workers.js";
import { type UpgradeSpec, Workspace } from "./workspace.js";

export interface Conversion {
  readonly pgdata: string;
  /** Where the new directory is to be. It must not exist. */
  readonly staging: string;
  /** The lowest number that the new timeline may have. */
  readonly timeline: number;
  /** The slots whose loss the operator has accepted. */
  readonly droppedSlots: readonly string[];
  /** Receives the output of a failed pg_upgrade. The default is `failureLog`. */
  readonly logFile?: string;
  /** True if the result is discarded. It is then not flushed, which would also flush the files of the running server. */
  readonly isRehearsal?: boolean;
  readonly signal?: AbortSignal | undefined;
}

export const failureLog = (pgdata: string) => join(stagingPlace(pgdata), "upgrade.log");

/** Needs the workspace that `prepareUpgrade` has left. After a failure, call `undoUpgrade`. */
export async function convertPrimary(job: Conversion): Promise<Converted> {
  const { pgdata } = job;
  const space = new Workspace(pgdata);
  const context = { root: space.root, signal: job.signal };
  const spec = space.readSpec();
  if (existsSync(space.journal)) throw new UpgradeError("pg-upgrade", "pg_upgrade was interrupted");
  // pg_upgrade starts the old server, which moves its checkpoint past the standbys'. It therefore runs only once.
  const { state, systemIdentifier, timeline, checkpointLsn, dataChecksums } = readControlFile(pgdata);
  if (state !== "shut down") throw new UpgradeError("pg-upgrade", `the primary's data is "${state}", not shut down`);
  requireKnownSlots(pgdata, [...job.droppedSlots, ...spec.slots.map(({ name }) => name)]);
  await finishArchiving(pgdata, spec);
  beginChanges(pgdata, space, spec);
  await recordStamps(pgdata, space);
  // Otherwise the old server would start in recovery, and pg_upgrade would refuse it.
  removeFileDurably(join(pgdata, "standby.signal"));
  await hideSlots(pgdata, savedSlots(space), spec);
  await revokeBackupGrant(context, pgdata, space, spec);
  const progress = await readProgress(context, pgdata, spec);
  const { superuser } = spec;
  const old = { ...spec.old, pgdata, major: spec.from };
  const target = { pgdata: space.data, bindir: spec.bindir, major: spec.to, superuser };
  await runPgUpgrade(context, { old, target, superuser, logFile: job.logFile ?? failureLog(pgdata) });
  createStandbySignal(pgdata);
  restoreStartOptions(pgdata, space);
  await tryStart(context, target, old, true);
  const lowest = Math.max(job.timeline, timeline + 1, newestTimeline(readdirSync(join(pgdata, "pg_wal"))) + 1);
  const carriedSlots = slotNames(space.data);
  const forkLsn = await continueTimelines(
    context,
    space,
    spec,
    { timeline, history: readHistory(pgdata, timeline) },
    lowest,
  );
  await completeCluster(context, space, spec, carriedSlots, progress);
  const links = await findLinks(old, target);
  for (const path of spec.copiedRelations) links.delete(path);
  await requireFitForNew(pgdata, space, links);
  listStaleIndexes(space, spec, links);
  const control = readControlFile(space.data);
  const manifest = describeUpgrade(old, target, links, {
    systemIdentifier,
    timeline,
    checkpointLsn,
    dataChecksums,
  });
  await Promise.all([
    writeParcel(space.parcel, { pgdata: space.data, systemIdentifier: control.systemIdentifier }, manifest),
    job.isRehearsal ? null : syncDataDirectory(spec, space.data),
  ]);
  const endLsn = await waitForShutdownCheckpoint(space.data, 0);
  moveToStaging(space, job.staging);
  return { systemIdentifier: control.systemIdentifier, timeline: control.timeline, forkLsn, endLsn, carriedSlots };
}

function listStaleIndexes(
  { data }: Workspace,
  { staleIndexes }: UpgradeSpec,
  links: ReadonlyMap<string, string>,
): void {
  const list = staleIndexes.map((index) => ({ ...index, path: links.get(index.path) })).filter(({ path }) => path);
  if (list.length > 0)
    writeFileSync(join(data, staleIndexesFile), `${JSON.stringify(list, null, 2)}\n`, { mode: 0o640 });
}

/** The swap discards the old WAL, and a backup tool refuses it once it has seen the new version's. */
async function finishArchiving(pgdata: string, { old }: UpgradeSpec): Promise<void> {
  const problem = await archiveQueue({ ...old, pgdata, log: () => undefined });
  const left = filesToArchive(pgdata);
  if (problem === null || left.length === 0) return;
  // The command's output can contain its credentials.
  replaceFileDurably(failureLog(pgdata), `${problem}\n`);
  const hint = `Let the archiver catch up first. The cause is in "${failureLog(pgdata)}" on that node.`;
  throw new UpgradeError("not-archived", `could not archive ${describeFiles(left)}`, hint);
}

/**
 * pg_upgrade returns to timeline 1. The next promotions would then reuse the names of history files in the archive, which
 * an archive command must refuse. Returns the switch point.
 */
async function continueTimelines(
  context: ToolContext,
  { data }: Workspace,
  { bindir }: UpgradeSpec,
  parent: { readonly timeline: number; readonly history: string },
  timeline: number,
): Promise<Lsn> {
  await runUpgradeTool(context, bindir, "pg_resetwal", [
    "-l",
    `${timelineName(timeline)}${"0".repeat(16)}`,
    "-D",
    data,
  ]);
  const { redoLsn, walSegmentBytes } = readControlFile(data);
  const forkLsn = formatLsn(parseLsn(redoLsn) - (parseLsn(redoLsn) % BigInt(walSegmentBytes)));
  const name = `${timelineName(timeline)}.history`;
  const history = `${parent.history}${parent.timeline}\t${forkLsn}\tmajor upgrade\n`;
  writeFileSync(join(data, "pg_wal", name), history, { mode: 0o640 });
  writeFileSync(join(data, "pg_wal", "archive_status", `${name}.ready`), "", { mode: 0o640 });
  return forkLsn;
}

/**
 * Creates the carried slots again, because pg_resetwal has removed their WAL. The start also records wal_level, without
 * which a standby would refuse the data.
 */
async function completeCluster(
  context: ToolContext,
  space: Workspace,
  spec: UpgradeSpec,
  carried: readonly string[],
  progress: readonly Statement[],
): Promise<void> {
  const roles = lostBackupRoles(spec);
  for (const name of carried) removeTreeSync(join(space.data, "pg_replslot", name), "own");
  const statements = [
    ...(roles === null ? [] : [{ database: spec.database, sql: `GRANT pg_checkpoint TO ${roles}` }]),
    ...progress,
    ...spec.slots.filter(({ name }) => carried.includes(name)).map((slot) => ({ ...slot, sql: createSlotSql(slot) })),
  ];
  const cluster = { pgdata: space.data, bindir: spec.bindir };
  for (const database of new Set([spec.database, ...statements.map(({ database }) => database)])) {
    const list = statements.flatMap((statement) => (statement.database === database ? statement.sql : []));
    await runStatements(context, cluster, database, list, ["fsync=off"]);
  }
}
