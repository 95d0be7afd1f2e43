/**
 * `pg_replica prepare` runs before every start of the server. If the agent has requested a rejoin, it brings the data
 * directory back onto the primary's history. It can be killed at any point and resumes from the recorded phase:
 *
 *   recover   crash recovery runs in place
 *   move-out  PostgreSQL's own entries move to pg_replica/staging
 *   ready     the data is staged and unchanged
 *   rewind    pg_rewind runs on the shadow directory; repeated if rejoin.rewind exists, otherwise replaced by a re-clone
 *   apply     the finished rewind is carried over to the staged data
 *   rebuild   the old data is being deleted or is gone; the re-clone starts again
 *   move-in   a complete data directory moves back
 *
 * Up to `ready`, a rejoin that cannot proceed is given up and the server starts with its old data. From `move-out` until
 * the end of `move-in`, PGDATA has no PG_VERSION, so PostgreSQL refuses to start in it.
 */

import { accessSync, constants, existsSync, readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isUserSlot } from "../../control/retention/slot-rules.js";
import { isUnable } from "../../control/values/unable.js";
import { removeFileDurably } from "../../storage/durable-file.js";
import { isFullDisk } from "../../storage/errors.js";
import { leaveArchiveBeforeStart, readsUpstreamArchive } from "../config/restore-command.js";
import { fixedEntry } from "../directory/entries.js";
import { ControlFileError } from "../formats/control-file.js";
import { isSegmentName, timelineOf } from "../formats/wal-chain.js";
import { serversIn } from "../os/processes.js";
import { isServerRunning } from "../server/postmaster.js";
import { keepsDataUpTo, type RejoinIntent } from "../start-orders.js";
import { resetBackgroundArchiving } from "../wal/background-transfers.js";
import { forgetChosenTimeline } from "../wal/chosen-timeline.js";
import { makeRoomToStart } from "../wal/room-to-start.js";
import { extendShortSegments } from "../wal/short-segments.js";
import { completeForkSegments } from "../wal/switch-segment.js";
import { correctHistory } from "../wal/timeline-history.js";
import { keepLeftovers } from "./archive.js";
import { refuseReturnedData } from "./consent.js";
import { PrepareError } from "./errors.js";
import { isHalfClone, type PhaseName, readPhase } from "./journal.js";
import { keepDivergedWal, pruneDivergedWal, releaseKeptWal } from "./keep-wal.js";
import { acquireToolLock } from "./lock.js";
import { clearDeadServer } from "./orphans.js";
import { reclone } from "./reclone.js";
import { recoverAndMoveOut } from "./recover.js";
import { Rejoin } from "./rejoin.js";
import { applyRewind, rewind } from "./rewind.js";
import { leaveNote, noteOwnCheckpoint, readIntent } from "./state.js";
import type { Assistant, PrepareOptions, PrepareOutcome } from "./types.js";
import { copyWalGuard } from "./wal-guard.js";

/** @throws PrepareError, ToolError or an I/O error; in every case the next run resumes from the recorded phase */
export async function prepare(options: PrepareOptions): Promise<PrepareOutcome> {
  const pgdata = resolve(options.pgdata);
  const stateDir = resolve(options.stateDir ?? join(pgdata, "pg_replica"));
  checkOwner(pgdata);
  checkStateDirectory(stateDir);
  await clearDeadServer(pgdata, (text) => options.log("warning", text), options.readSetting);
  if (!isServerRunning(pgdata)) await resetBackgroundArchiving(pgdata);
  noteOwnCheckpoint(pgdata, stateDir);
  if (!isRejoinPending(stateDir)) await makeRoomToStart({ pgdata, stateDir, log: options.log });
  await pruneDivergedWal({ pgdata, stateDir, log: options.log });
  await repairWal(pgdata, options.log);
  if (!isRejoinPending(stateDir)) {
    checkDataDirectory(pgdata);
    if (!isServerRunning(pgdata)) await keepLeftovers({ ...options, pgdata });
    return { action: "none", why: "no rejoin is pending", sourceNode: null };
  }
  const lock = await acquireToolLock(stateDir, (message) => options.log("warning", message));
  let assistant: Assistant | undefined;
  try {
    // Read again: the run that had the lock before may have finished.
    if (isRejoinPending(stateDir)) assistant = options.assist?.(stateDir);
    const onProgress: PrepareOptions["onProgress"] = (step, progress) => {
      assistant?.tell(progress);
      options.onProgress?.(step, progress);
    };
    return await runPhases(new Rejoin({ ...options, onProgress }, pgdata, stateDir, lock));
  } catch (error) {
    await releaseKeptWal(error, { pgdata, stateDir, log: options.log });
    if (!isFullDisk(error)) throw error;
    const message = `no space left to record the progress of the rejoin in ${stateDir} or ${pgdata}: free a few kilobytes so that it can continue`;
    throw new PrepareError("PREPARE_DISK_FULL", message, { cause: error });
  } finally {
    await assistant?.end();
    lock.release();
  }
}

async function repairWal(pgdata: string, log: PrepareOptions["log"]): Promise<void> {
  if (!existsSync(join(pgdata, "PG_VERSION"))) return;
  try {
    forgetArchivedTimelines(pgdata);
    correctHistory(pgdata);
    const names = completeForkSegments(pgdata, false);
    if (names.length > 0)
      log("info", `repaired ${names.join(", ")}: the server stopped while receiving this WAL again on a new timeline`);
    for (const name of await extendShortSegments(pgdata))
      log("warning", `WAL segment ${name} was cut short, so this node's disk may be faulty; extended it with zeros`);
  } catch (error) {
    // Ignore a damaged control file. PostgreSQL reports it at startup, and a rejoin replaces it.
    if (!(error instanceof ControlFileError)) throw error;
  }
}

/**
 * Removes the history files of timelines for which a standby leader has no WAL. The server keeps every such file that
 * it finds in the upstream's archive, including that of a restore. At startup it would switch to that timeline, and
 * skip the WAL after the switch point. It fetches the files again once that WAL is replayed.
 */
function forgetArchivedTimelines(pgdata: string): void {
  if (!readsUpstreamArchive(pgdata) || isServerRunning(pgdata)) return;
  const timelines = new Set(readdirSync(join(pgdata, "pg_wal")).filter(isSegmentName).map(timelineOf));
  const isComplete = timelines.size > 0 && !existsSync(join(pgdata, "backup_label"));
  if (isComplete) removeLaterHistories(pgdata, Math.max(...timelines));
}

function checkOwner(pgdata: string): void {
  const stat = statSync(pgdata, { throwIfNoEntry: false });
  if (stat === undefined || !stat.isDirectory()) {
    throw new PrepareError("PREPARE_NOT_A_DATA_DIRECTORY", `${pgdata} is not a directory`);
  }
  const user = process.geteuid?.();
  if (user !== undefined && user !== stat.uid) {
    const message = `${pgdata} belongs to user id ${stat.uid}, but this command runs as ${user}: run it as the owner`;
    throw new PrepareError("PREPARE_WRONG_USER", message);
  }
}

/** Checks that the state directory is readable. It may be missing, because the agent creates it. */
function checkStateDirectory(stateDir: string): void {
  const place = `${stateDir} (pg_replica.state_dir)`;
  const found = statSync(stateDir, { throwIfNoEntry: false });
  if (found === undefined) return;
  if (!found.isDirectory()) {
    throw new PrepareError(
      "PREPARE_NO_STATE_DIRECTORY",
      `${place} is not a directory: move it elsewhere, or correct the setting`,
    );
  }
  try {
    accessSync(stateDir, constants.R_OK | constants.X_OK);
  } catch (error) {
    const message = `${place} cannot be read: give the directory and its files to the server's user, with mode 0700`;
    throw new PrepareError("PREPARE_NO_STATE_DIRECTORY", message, { cause: error });
  }
}

function checkDataDirectory(pgdata: string): void {
  if (isHalfClone(pgdata)) {
    const message = `${pgdata} holds a clone that was not finished: run "pg_replica join" again`;
    throw new PrepareError("PREPARE_CLONE_PENDING", message);
  }
  if (existsSync(join(pgdata, "PG_VERSION"))) return;
  const message = `${pgdata} is not a PostgreSQL data directory (it has no PG_VERSION) and no rejoin is pending in it`;
  throw new PrepareError("PREPARE_NOT_A_DATA_DIRECTORY", message);
}

/** Refuses if an entry is a mount point, which cannot be renamed. Call this before anything is moved. */
function refuseFixedEntries(pgdata: string): void {
  const name = fixedEntry(pgdata);
  if (name === null) return;
  const message = `a volume is mounted on ${join(pgdata, name)}, which a rejoin has to replace: mount it elsewhere and use it for a tablespace`;
  throw new PrepareError("PREPARE_MOUNT_POINT", message);
}

async function runPhases(rejoin: Rejoin): Promise<PrepareOutcome> {
  // Read again: the run that had the lock before us may have finished.
  const found = readPhase(rejoin.stateDir);
  const intent = readIntent(rejoin.stateDir);
  if (found?.phase === "move-in") {
    rejoin.phase = found;
    await waitForServerToEnd(rejoin);
    rejoin.moveIn();
    if (found.kept === "given-up")
      return { action: "given-up", why: "an earlier run abandoned the rejoin", sourceNode: null };
    return { action: "finished", why: "the directory was complete", sourceNode: null };
  }
  if (intent === null) {
    if (found === null) return { action: "none", why: "no rejoin is pending", sourceNode: null };
    const message = `a rejoin was interrupted in phase "${found.phase}", but rejoin.json is missing from ${rejoin.stateDir}: restore the file, or move the data directory aside and join again`;
    throw new PrepareError("PREPARE_BAD_INTENT", message);
  }
  await waitForServerToEnd(rejoin);
  refuseReturnedData(rejoin.pgdata, intent);
  rejoin.why = intent.why;
  rejoin.newMajor = intent.major;
  if (found === null && rejoin.options.isEmptied) {
    refuseFixedEntries(rejoin.pgdata);
    rejoin.enter("rebuild");
  } else if (found === null) {
    checkDataDirectory(rejoin.pgdata);
    refuseFixedEntries(rejoin.pgdata);
    rejoin.info(`rejoin: ${intent.method} (${intent.why})`);
    logSlots(rejoin);
    const server = { ...rejoin.options, pgdata: rejoin.pgdata };
    // Skip the leftover WAL after an upgrade, because the archive is then that of another database.
    if ((intent.major ?? rejoin.major()) === rejoin.major()) await keepLeftovers(server);
    await leaveArchiveBeforeStart(server);
  } else {
    rejoin.phase = found;
    rejoin.reuniteData();
    rejoin.info(`rejoin: continuing in phase "${found.phase}" (${intent.why})`);
  }
  try {
    const outcome = await converge(rejoin, intent, found?.phase ?? null);
    if (rejoin.primary !== null && !intent.inStandbyCluster)
      await copyWalGuard(rejoin.primary.dsn, rejoin.pgdata, (text) => rejoin.info(text));
    return outcome;
  } catch (error) {
    const noSource = error instanceof PrepareError && error.code === "PREPARE_SOURCE_NOT_READY";
    if (!noSource || !rejoin.isIntact()) throw error;
    return giveUp(rejoin, error.message);
  }
}

function logSlots(rejoin: Rejoin): void {
  const directory = join(rejoin.pgdata, "pg_replslot");
  const names = (existsSync(directory) ? readdirSync(directory) : []).filter(isUserSlot).join(", ");
  if (names !== "")
    rejoin.info(`the rejoin removes these replication slots, and restores those that the primary has: ${names}`);
}

/** Lets the server start with its old data, because an election may need its WAL position. */
function giveUp(rejoin: Rejoin, why: string): PrepareOutcome {
  rejoin.options.log("warning", `postponing the rejoin: ${why}`);
  rejoin.keepData("given-up");
  rejoin.step("given-up");
  return { action: "given-up", why, sourceNode: null };
}

/**
 * True if the node has no WAL after `unpromotedOn`, and so needs no rewind. A promotion creates a segment of the new
 * timeline before it writes any WAL. If there is no such segment, this also removes the history files of later
 * timelines, so that the server does not follow them.
 */
function wasNeverPromoted(rejoin: Rejoin, intent: RejoinIntent): boolean {
  const unpromotedOn = keepsDataUpTo(intent);
  if (unpromotedOn === null) return false;
  const control = rejoin.readControl(rejoin.pgdata);
  if (isUnable(control)) return false;
  const wasInRecovery = control.state === "shut down in recovery" || control.state === "in archive recovery";
  return wasInRecovery && removeLaterHistories(rejoin.pgdata, unpromotedOn);
}

/** Returns false, and removes nothing, if a later timeline has WAL. */
function removeLaterHistories(pgdata: string, timeline: number): boolean {
  const directory = join(pgdata, "pg_wal");
  const later = readdirSync(directory).filter((name) => timelineOf(name) > timeline);
  if (later.some((name) => !name.endsWith(".history"))) return false;
  if (later.length > 0) forgetChosenTimeline(pgdata);
  for (const name of later) removeFileDurably(join(directory, name));
  return true;
}

async function converge(rejoin: Rejoin, intent: RejoinIntent, found: PhaseName | null): Promise<PrepareOutcome> {
  if (found === null && wasNeverPromoted(rejoin, intent)) {
    rejoin.info("this server was never promoted, so it has not diverged from the primary");
    leaveNote(rejoin.stateDir, "unchanged");
    return { action: "unchanged", why: rejoin.why, sourceNode: null };
  }
  if (found === "apply" && existsSync(rejoin.shadow.path)) {
    applyRewind(rejoin);
    return { action: "finished", why: "the rewind was complete", sourceNode: null };
  }
  if (found === "rebuild") return reclone(rejoin, intent, "a re-clone was interrupted");
  if (intent.method === "rebuild") return reclone(rejoin, intent, intent.why);
  rejoin.removeScratch();
  if (found === null || found === "recover" || found === "move-out") {
    // Change nothing until there is a server to rejoin from. Crash recovery ends with a checkpoint, which removes WAL.
    await keepDivergedWal(rejoin, intent, await rejoin.findSource(intent));
    const problem = await recoverAndMoveOut(rejoin, intent);
    if (problem !== null) return reclone(rejoin, intent, problem);
  }
  const result = await rewind(rejoin, intent);
  return isUnable(result) ? reclone(rejoin, intent, result.why) : result;
}

async function waitForServerToEnd(rejoin: Rejoin): Promise<void> {
  const deadline = performance.now() + (rejoin.options.serverDeadlineMs ?? 10_000);
  for (;;) {
    const pids = serversIn(rejoin.pgdata);
    if (pids.length === 0) break;
    if (performance.now() > deadline) {
      const message = `PostgreSQL processes are still running in ${rejoin.pgdata} (pid ${pids.join(", ")}): stop the server first`;
      throw new PrepareError("PREPARE_SERVER_RUNNING", message);
    }
    await sleep(100);
  }
}

/** True if a rejoin was requested or interrupted. */
export function isRejoinPending(stateDir: string): boolean {
  return readPhase(stateDir) !== null || readIntent(stateDir) !== null;
}
