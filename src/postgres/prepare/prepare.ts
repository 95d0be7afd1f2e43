/** `pg_replica prepare` runs before every start of the server. It carries out any pending rejoin, and makes the data fit to start. */

import { accessSync, constants, existsSync, readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isUserSlot } from "../../control/retention/slot-rules.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { isRejoinPending } from "../../lifecycle/record.js";
import { isFullDisk } from "../../storage/errors.js";
import { readLifecycle } from "../../storage/lifecycle-file.js";
import { leaveArchiveBeforeStart, readsUpstreamArchive } from "../config/restore-command.js";
import { fixedEntry } from "../directory/entries.js";
import { ControlFileError } from "../formats/control-file.js";
import { isSegmentName, timelineOf } from "../formats/wal-chain.js";
import { serversIn } from "../os/processes.js";
import { isServerRunning } from "../server/postmaster.js";
import { resetBackgroundArchiving } from "../wal/background-transfers.js";
import { removeLaterHistories } from "../wal/chosen-timeline.js";
import { makeRoomToStart } from "../wal/room-to-start.js";
import { extendShortSegments } from "../wal/short-segments.js";
import { completeForkSegments } from "../wal/switch-segment.js";
import { correctHistory } from "../wal/timeline-history.js";
import { keepLeftovers } from "./archive.js";
import { refuseReturnedData } from "./consent.js";
import { PrepareError } from "./errors.js";
import { pruneDivergedWal, releaseKeptWal } from "./keep-wal.js";
import { acquireToolLock } from "./lock.js";
import { operationsOf } from "./operations.js";
import { clearDeadServer } from "./orphans.js";
import { Rejoin } from "./rejoin.js";
import { isHalfClone, noteOwnCheckpoint } from "./state.js";
import type { Assistant, PrepareOptions, PrepareOutcome } from "./types.js";
import { copyWalGuard } from "./wal-guard.js";

const nothingPending: PrepareOutcome = { action: "none", why: "no rejoin is pending", sourceNode: null };

/** @throws PrepareError, ToolError or an I/O error; in every case the next run resumes from the recorded phase */
export async function prepare(options: PrepareOptions): Promise<PrepareOutcome> {
  const pgdata = resolve(options.pgdata);
  const stateDir = resolve(options.stateDir ?? join(pgdata, "pg_replica"));
  checkOwner(pgdata);
  checkStateDirectory(stateDir);
  await clearDeadServer(pgdata, (text) => options.log("warning", text), options.readSetting);
  if (!isServerRunning(pgdata)) await resetBackgroundArchiving(pgdata);
  noteOwnCheckpoint(pgdata, stateDir);
  const isPending = isRejoinPending(readLifecycle(stateDir));
  if (!isPending) await makeRoomToStart({ pgdata, stateDir, log: options.log });
  await pruneDivergedWal({ pgdata, stateDir, log: options.log });
  await repairWal(pgdata, options.log);
  if (!isPending) {
    checkDataDirectory(pgdata);
    if (!isServerRunning(pgdata)) await keepLeftovers({ ...options, pgdata });
    return nothingPending;
  }
  const lock = await acquireToolLock(stateDir, (message) => options.log("warning", message));
  let assistant: Assistant | undefined;
  try {
    // Read again: the run that had the lock before may have finished.
    const record = readLifecycle(stateDir);
    if (!isRejoinPending(record)) return nothingPending;
    assistant = options.assist?.(stateDir);
    const onProgress: PrepareOptions["onProgress"] = (step, progress) => {
      assistant?.tell(progress);
      options.onProgress?.(step, progress);
    };
    return await carryOut(new Rejoin({ ...options, onProgress }, pgdata, stateDir, lock, record));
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

async function carryOut(rejoin: Rejoin): Promise<PrepareOutcome> {
  const { pgdata, journal, record, options } = rejoin;
  const intent = record.order;
  await waitForServerToEnd(rejoin);
  if (intent !== undefined && journal?.phase !== "move-in") {
    refuseReturnedData(pgdata, intent);
    if (journal === null) await begin(rejoin, intent);
    else rejoin.info(`rejoin: continuing in phase "${journal.phase}" (${intent.why})`);
    rejoin.reuniteData();
  }
  await rejoin.run(operationsOf(rejoin));
  const isGivenUp = rejoin.outcome.action === "given-up";
  options.onStep?.(isGivenUp ? "given-up" : "done");
  if (!isGivenUp && rejoin.primary !== null && !intent?.inStandbyCluster)
    await copyWalGuard(rejoin.primary.dsn, pgdata, (text) => rejoin.info(text));
  return rejoin.outcome;
}

async function begin(rejoin: Rejoin, intent: RejoinIntent): Promise<void> {
  const { pgdata, options } = rejoin;
  if (!options.isEmptied) checkDataDirectory(pgdata);
  refuseFixedEntries(pgdata);
  if (options.isEmptied) return rejoin.enter("rebuild");
  rejoin.info(`rejoin: ${intent.method} (${intent.why})`);
  logSlots(rejoin);
  // Skip the leftover WAL after an upgrade, because the archive is then that of another database.
  if ((intent.major ?? rejoin.major()) === rejoin.major()) await keepLeftovers({ ...options, pgdata });
  await leaveArchiveBeforeStart({ ...options, pgdata });
}

function logSlots(rejoin: Rejoin): void {
  const directory = join(rejoin.pgdata, "pg_replslot");
  const names = (existsSync(directory) ? readdirSync(directory) : []).filter(isUserSlot).join(", ");
  if (names !== "")
    rejoin.info(`the rejoin removes these replication slots, and restores those that the primary has: ${names}`);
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
