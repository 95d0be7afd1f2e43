/** Upgrades the stopped primary's data into a new directory. The old one stays usable until the new server is started. */
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import pg from "pg";
import { isUserSlot } from "../../control/retention/slot-rules.js";
import type { Lsn } from "../../control/types.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { askForStandby } from "../config/standby-signal.js";
import { archiveQueue } from "../prepare/archive.js";
import { stagingPlace } from "../prepare/mounts.js";
import { newestTimeline, timelineName } from "../prepare/wal-chain.js";
import { readControlFile } from "../server/control-file.js";
import { waitForShutdownCheckpoint } from "../server/postmaster.js";
import { describeFiles, filesToArchive } from "../wal/archive-status.js";
import { readHistory } from "../wal/timeline-history.js";
import { UpgradeError } from "./errors.js";
import { syncAll } from "./files.js";
import {
  beginChanges,
  handOver,
  lostBackupRoles,
  restoreStartOptions,
  revokeBackupGrant,
  runStatements,
  savedSlots,
} from "./journal.js";
import { describeUpgrade } from "./manifest.js";
import { writeParcel } from "./parcel.js";
import { runPgUpgrade } from "./pg-upgrade.js";
import { hideSlots, slotNames } from "./slots.js";
import type { Converted } from "./types.js";
import { type Worksite, work } from "./workers.js";
import { type Brief, versionDirectories, Workspace } from "./workspace.js";

export interface Conversion {
  readonly pgdata: string;
  /** Where the new directory is to be. It must not exist. */
  readonly staging: string;
  /** The lowest number that the new timeline may have. */
  readonly timeline: number;
  /** The slots whose loss the operator has accepted. */
  readonly droppedSlots: readonly string[];
  readonly signal?: AbortSignal | undefined;
}

export const failureLog = (pgdata: string) => join(stagingPlace(pgdata), "upgrade.log");

/** Needs the workspace that `prepareUpgrade` has left. After a failure, call `undoUpgrade`. */
export async function convertPrimary(job: Conversion): Promise<Converted> {
  const { pgdata } = job;
  const space = new Workspace(pgdata);
  const site = { root: space.root, signal: job.signal };
  const brief = space.readBrief();
  if (existsSync(space.journal)) throw new UpgradeError("pg-upgrade", "pg_upgrade was interrupted");
  // pg_upgrade starts the old server, which moves its checkpoint past the standbys'. It therefore runs only once.
  const { state, systemIdentifier, timeline, checkpointLsn, dataChecksums } = readControlFile(pgdata);
  if (state !== "shut down") throw new UpgradeError("pg-upgrade", `the primary's data is "${state}", not shut down`);
  requireConsent(pgdata, brief, job.droppedSlots);
  await finishArchiving(pgdata, brief);
  beginChanges(pgdata, space, brief);
  await upgradeData(site, pgdata, space, brief, failureLog(pgdata));
  askForStandby(pgdata);
  restoreStartOptions(pgdata, space);
  const lowest = Math.max(job.timeline, timeline + 1, newestTimeline(readdirSync(join(pgdata, "pg_wal"))) + 1);
  const carriedSlots = slotNames(space.data);
  const forkLsn = await continueTimelines(
    site,
    space,
    brief,
    { timeline, history: readHistory(pgdata, timeline) },
    lowest,
  );
  await completeCluster(site, space, brief, carriedSlots);
  const control = readControlFile(space.data);
  const { manifest, created } = await describeUpgrade(
    { pgdata, major: brief.from },
    { pgdata: space.data, major: brief.to },
    { systemIdentifier, timeline, checkpointLsn, dataChecksums },
  );
  const unsynced = [...created, "."].map((path) => join(space.data, path));
  await Promise.all([
    writeParcel(space.parcel, { pgdata: space.data, systemIdentifier: control.systemIdentifier }, manifest),
    syncAll([...unsynced, ...versionDirectories(pgdata, brief.to).map(({ path }) => dirname(path))]),
  ]);
  const endLsn = await waitForShutdownCheckpoint(space.data, 0);
  handOver(space, job.staging);
  return { systemIdentifier: control.systemIdentifier, timeline: control.timeline, forkLsn, endLsn, carriedSlots };
}

/** The part that a rehearsal also runs. */
export async function upgradeData(site: Worksite, pgdata: string, space: Workspace, brief: Brief, logFile: string) {
  // Otherwise the old server would start in recovery, and pg_upgrade would refuse it.
  removeFileDurably(join(pgdata, "standby.signal"));
  await hideSlots(pgdata, savedSlots(space), brief);
  await revokeBackupGrant(site, pgdata, space, brief);
  await runPgUpgrade(site, {
    old: { ...brief.old, pgdata },
    target: { pgdata: space.data, bindir: brief.bindir, major: brief.to },
    superuser: brief.superuser,
    logFile,
  });
}

/** The swap discards the old WAL, and a backup tool refuses it once it has seen the new version's. */
async function finishArchiving(pgdata: string, { old }: Brief): Promise<void> {
  let problem = "";
  const log = (level: string, message: string) => {
    if (level === "warning") problem = message.replace(/^.*Cause: /s, "");
  };
  await archiveQueue({ ...old, pgdata, log });
  const left = filesToArchive(pgdata);
  if (problem === "" || left.length === 0) return;
  // The command's output can contain its credentials.
  replaceFileDurably(failureLog(pgdata), `${problem}\n`);
  const hint = `Let the archiver catch up first. The cause is in "${failureLog(pgdata)}" on that node.`;
  throw new UpgradeError("not-archived", `could not archive ${describeFiles(left)}`, hint);
}

function requireConsent(pgdata: string, { slots }: Brief, dropped: readonly string[]): void {
  const known = [...dropped, ...slots.map(({ name }) => name)];
  const name = slotNames(pgdata).find((name) => isUserSlot(name) && !known.includes(name));
  if (name === undefined) return;
  const message = `replication slot "${name}" would be lost, which the check did not foresee`;
  throw new UpgradeError("new-slot", message, "Run the upgrade again.");
}

/**
 * pg_upgrade returns to timeline 1. The next promotions would then reuse the names of history files in the archive, which
 * an archive command must refuse. Returns the switch point.
 */
async function continueTimelines(
  site: Worksite,
  { data }: Workspace,
  { bindir }: Brief,
  parent: { readonly timeline: number; readonly history: string },
  timeline: number,
): Promise<Lsn> {
  await work(site, bindir, "pg_resetwal", ["-l", `${timelineName(timeline)}${"0".repeat(16)}`, "-D", data]);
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
 * which a standby would refuse the data. It reads no file that the old version shares.
 */
async function completeCluster(
  site: Worksite,
  space: Workspace,
  brief: Brief,
  carried: readonly string[],
): Promise<void> {
  const roles = lostBackupRoles(brief);
  const statements = new Map([[brief.database, roles === null ? [] : [`GRANT pg_checkpoint TO ${roles}`]]]);
  for (const name of carried) rmSync(join(space.data, "pg_replslot", name), { recursive: true });
  for (const { name, database, plugin, isTwoPhase, isFailover } of brief.slots) {
    if (!carried.includes(name)) continue;
    const args = [pg.escapeLiteral(name), pg.escapeLiteral(plugin), false, isTwoPhase, isFailover].join(", ");
    statements.set(database, [
      ...(statements.get(database) ?? []),
      `SELECT pg_catalog.pg_create_logical_replication_slot(${args})`,
    ]);
  }
  const cluster = { pgdata: space.data, bindir: brief.bindir };
  for (const [database, list] of statements) await runStatements(site, cluster, database, list, ["fsync=off"]);
}
