/**
 * `pg_replica prepare`: run before every start of the server. Does nothing unless the agent has asked for a rejoin or one
 * was interrupted; then brings the data directory back onto the primary's history, however often it is killed.
 *
 * The phases, and what a run that finds one does:
 *   recover   crash recovery in place: goes on
 *   move-out  PostgreSQL's own entries go to pg_replica/staging: goes on
 *   ready     all staged, untouched: goes on
 *   rewind    pg_rewind was at work: rebuilds (half a rewind is no database)
 *   rebuild   a full copy goes to pg_replica/staging.new: begins it again
 *   move-in   a complete directory moves back: goes on
 * As long as nothing is destroyed (up to `ready`), a rejoin for which no source is found is given up.
 * From move-out to move-in PGDATA has no PG_VERSION, so that no PostgreSQL starts in it.
 */
import { accessSync, constants, existsSync, readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isFullDisk } from "../../storage/errors.js";
import { ControlFileError } from "../control-file.js";
import { readFileIfThere, removeFileDurably } from "../durable-file.js";
import { completeForkSegments } from "../fork-segment.js";
import { isServerRunning } from "../postmaster.js";
import { correctHistory } from "../timeline-history.js";
import type { Bytes } from "../tools.js";
import type { RejoinIntent } from "../types.js";
import { archiveLeftovers } from "./archive.js";
import { fixedEntry } from "./entries.js";
import { PrepareError } from "./errors.js";
import { acquireToolLock } from "./lock.js";
import { endOrphans } from "./orphans.js";
import { serversIn } from "./processes.js";
import { reclone } from "./reclone.js";
import { recoverAndMoveOut } from "./recover.js";
import { Rejoin } from "./rejoin.js";
import { rewind } from "./rewind.js";
import { leaveNote, type PhaseName, readIntent, readPhase } from "./state.js";
import { timelineOf } from "./wal-chain.js";

/** What runs beside a rejoin. */
export interface Assistant {
  tell(progress: Bytes): void;
  /** Resolves when nothing of it is left. */
  end(): Promise<void>;
}

export interface PrepareOptions {
  readonly pgdata: string;
  /** Directory of PostgreSQL's programs. */
  readonly bindir: string;
  /** Where rejoin.json is; default PGDATA/pg_replica. */
  readonly stateDir?: string;
  /** postgresql.conf when it is outside PGDATA; default: what the server was last started with. */
  readonly configFile?: string | undefined;
  /** For a full copy, in kilobytes a second; 0: no limit. */
  readonly maxRateKb?: number;
  readonly log: (level: "info" | "warning", message: string) => void;
  readonly onProgress?: (step: "rewind" | "rebuild", progress: Bytes) => void;
  /** Called when there is a rejoin to do; what it gives is ended before `prepare` is. */
  readonly assist?: (stateDir: string) => Assistant;
  /** How long to wait for a usable source once the node's own data are gone, before this run ends. Default 60 000. */
  readonly sourceDeadlineMs?: number;
  /**
   * The same while nothing is destroyed yet: then the rejoin is given up and the server may start as it is, so that its
   * position counts in an election. Default 5000.
   */
  readonly giveUpAfterMs?: number;
  /** How long to wait for processes of the stopped server to end. Default 10 000. */
  readonly serverDeadlineMs?: number;
  /** How long the archive may take for what a primary has not archived; a third of it for each file. Default 30 000. */
  readonly archiveLimitMs?: number;
  /** Called after each durable step, by name; tests end the process here. */
  readonly onStep?: (name: string) => void;
}

export interface PrepareOutcome {
  /**
   * `none`: nothing was asked for. `rewound`, `rebuilt`: as it says. `unchanged`: there is no divergence.
   * `finished`: an earlier run had done the work, this one only moved the entries back. `given-up`: there was no server to
   * rejoin from, and the data directory is what it was.
   */
  readonly action: "none" | "rewound" | "unchanged" | "rebuilt" | "finished" | "given-up";
  /** Why the rejoin was asked for, and why it became a rebuild if it did. */
  readonly why: string;
  readonly sourceNode: string | null;
}

/**
 * @throws PrepareError, ToolError or an I/O error; whatever it is, the next run goes on from the recorded phase
 */
export async function prepare(options: PrepareOptions): Promise<PrepareOutcome> {
  const pgdata = resolve(options.pgdata);
  const stateDir = resolve(options.stateDir ?? join(pgdata, "pg_replica"));
  checkOwner(pgdata);
  checkStateDirectory(stateDir);
  await endOrphans(pgdata, (text) => options.log("warning", text));
  completeForks(pgdata, options.log);
  if (!isRejoinPending(stateDir)) {
    checkDataDirectory(pgdata);
    if (!isServerRunning(pgdata)) await archiveLeftovers({ ...options, pgdata });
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
    if (!isFullDisk(error)) throw error;
    const message = `no room for the few kilobytes that say where the rejoin stands (in ${stateDir} or ${pgdata}): make room, and it goes on`;
    throw new PrepareError("PREPARE_DISK_FULL", message, { cause: error });
  } finally {
    await assistant?.end();
    lock.release();
  }
}

function completeForks(pgdata: string, log: PrepareOptions["log"]): void {
  if (!existsSync(join(pgdata, "PG_VERSION"))) return;
  try {
    correctHistory(pgdata);
    const names = completeForkSegments(pgdata, false);
    if (names.length === 0) return;
    log(
      "info",
      `completed ${names.join(", ")}: this server was just receiving it again on a new timeline when it ended`,
    );
  } catch (error) {
    // PostgreSQL says what is wrong with it, and a rejoin copies it anew.
    if (!(error instanceof ControlFileError)) throw error;
  }
}

function checkOwner(pgdata: string): void {
  const stat = statSync(pgdata, { throwIfNoEntry: false });
  if (stat === undefined || !stat.isDirectory()) {
    throw new PrepareError("PREPARE_NOT_A_DATA_DIRECTORY", `${pgdata} is not a directory`);
  }
  const user = process.geteuid?.();
  if (user !== undefined && user !== stat.uid) {
    const message = `${pgdata} belongs to user id ${stat.uid}, but this runs as ${user}: run it as the owner`;
    throw new PrepareError("PREPARE_WRONG_USER", message);
  }
}

/** It may be missing: the agent makes it. */
function checkStateDirectory(stateDir: string): void {
  const place = `${stateDir} (pg_replica.state_dir)`;
  const found = statSync(stateDir, { throwIfNoEntry: false });
  if (found === undefined) return;
  if (!found.isDirectory()) {
    throw new PrepareError(
      "PREPARE_NO_STATE_DIRECTORY",
      `${place} is no directory: move it away, or correct the setting`,
    );
  }
  try {
    accessSync(stateDir, constants.R_OK | constants.X_OK);
  } catch (error) {
    const message = `${place} can not be read: make it and its files owned by the server's user, with mode 0700`;
    throw new PrepareError("PREPARE_NO_STATE_DIRECTORY", message, { cause: error });
  }
}

function checkDataDirectory(pgdata: string): void {
  if (existsSync(join(pgdata, "PG_VERSION"))) return;
  if (existsSync(join(pgdata, "pg_replica", "clone.phase"))) {
    const message = `${pgdata} holds a clone that was not finished: run "pg_replica join" again`;
    throw new PrepareError("PREPARE_CLONE_PENDING", message);
  }
  const message = `${pgdata} is no PostgreSQL data directory (it has no PG_VERSION) and no rejoin is pending in it`;
  throw new PrepareError("PREPARE_NOT_A_DATA_DIRECTORY", message);
}

/** Before anything is destroyed: half moved, no server would start there again. */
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
    if (found.kept === "given-up") return { action: "given-up", why: "an earlier run gave it up", sourceNode: null };
    return { action: "finished", why: "the directory was complete", sourceNode: null };
  }
  if (intent === null) {
    if (found === null) return { action: "none", why: "no rejoin is pending", sourceNode: null };
    const message = `a rejoin was interrupted in phase "${found.phase}", but rejoin.json is gone from ${rejoin.stateDir}: write it again, or remove the data directory and join anew`;
    throw new PrepareError("PREPARE_BAD_INTENT", message);
  }
  await waitForServerToEnd(rejoin);
  rejoin.why = intent.why;
  if (found === null) {
    checkDataDirectory(rejoin.pgdata);
    refuseFixedEntries(rejoin.pgdata);
    rejoin.info(`rejoin: ${intent.method} (${intent.why})`);
    await archiveLeftovers({ ...rejoin.options, pgdata: rejoin.pgdata });
  } else {
    rejoin.phase = found;
    rejoin.info(`rejoin: continuing in phase "${found.phase}" (${intent.why})`);
  }
  try {
    return await converge(rejoin, intent, found?.phase ?? null);
  } catch (error) {
    const noSource = error instanceof PrepareError && error.code === "PREPARE_SOURCE_NOT_READY";
    if (!noSource || !rejoin.isIntact()) throw error;
    return giveUp(rejoin, error.message);
  }
}

/** Waiting on would keep a position from an election that may need it. */
function giveUp(rejoin: Rejoin, why: string): PrepareOutcome {
  rejoin.options.log("warning", `the rejoin is given up for now: ${why}`);
  if (readPhase(rejoin.stateDir) === null) {
    leaveNote(rejoin.stateDir, "given-up");
  } else {
    rejoin.phase = { ...rejoin.phase, kept: "given-up" };
    rejoin.enter("move-in", "staging");
    rejoin.moveIn();
  }
  rejoin.step("given-up");
  return { action: "given-up", why, sourceNode: null };
}

/**
 * A promotion makes a WAL file of its timeline before it writes anything. However the server ended, without one it has
 * written nothing of its own, and pg_rewind, which may take a standby's old checkpoint for a divergence, is not asked.
 * The history of a timeline that it has only heard of goes: it would have the server aim for that one.
 */
function wasNeverPromoted(rejoin: Rejoin, { unpromotedOn }: RejoinIntent): boolean {
  if (unpromotedOn === undefined) return false;
  const control = rejoin.readControl(rejoin.pgdata);
  if (typeof control === "string") return false;
  const wasInRecovery = control.state === "shut down in recovery" || control.state === "in archive recovery";
  if (!wasInRecovery) return false;
  const directory = join(rejoin.pgdata, "pg_wal");
  const later = readdirSync(directory).filter((name) => timelineOf(name) > unpromotedOn);
  if (later.some((name) => !name.endsWith(".history"))) return false;
  for (const name of later) removeFileDurably(join(directory, name));
  return true;
}

async function converge(rejoin: Rejoin, intent: RejoinIntent, found: PhaseName | null): Promise<PrepareOutcome> {
  if (found === null && wasNeverPromoted(rejoin, intent)) {
    rejoin.info("this server was never promoted: its data are a part of the primary's history as they are");
    leaveNote(rejoin.stateDir, "unchanged");
    return { action: "unchanged", why: rejoin.why, sourceNode: null };
  }
  if (found === "rewind") return reclone(rejoin, intent, "a rewind was interrupted");
  if (found === "rebuild") return reclone(rejoin, intent, "a rebuild was interrupted");
  // Before the first change: is there a server to rejoin from at all?
  const source = await rejoin.findSource(intent);
  if (intent.method === "rebuild") return reclone(rejoin, intent, "asked for");
  if (source.onlyRebuild !== null) return reclone(rejoin, intent, source.onlyRebuild);
  if (found !== "ready") {
    const problem = await recoverAndMoveOut(rejoin, source);
    if (problem !== null) return reclone(rejoin, intent, problem);
  }
  const result = await rewind(rejoin, intent);
  if (typeof result !== "string") return result;
  return reclone(rejoin, intent, result);
}

async function waitForServerToEnd(rejoin: Rejoin): Promise<void> {
  const deadline = performance.now() + (rejoin.options.serverDeadlineMs ?? 10_000);
  for (;;) {
    const pids = serversIn(rejoin.pgdata);
    if (pids.length === 0) break;
    if (performance.now() > deadline) {
      const message = `PostgreSQL processes still work in ${rejoin.pgdata} (pid ${pids.join(", ")}): stop the server first`;
      throw new PrepareError("PREPARE_SERVER_RUNNING", message);
    }
    await sleep(100);
  }
  removeMisleadingPidFile(rejoin);
}

/**
 * No server is here. If the process id in postmaster.pid is taken all the same (a zombie that nobody reaped, a process
 * that got the number later, this container's first process), PostgreSQL would take it for a running server. Otherwise
 * the file stays: PostgreSQL finds left-over shared memory by it.
 */
function removeMisleadingPidFile(rejoin: Rejoin): void {
  const path = join(rejoin.pgdata, "postmaster.pid");
  const text = readFileIfThere(path);
  if (text === null) return;
  const pid = Math.abs(Number.parseInt(text, 10));
  if (Number.isInteger(pid) && pid > 0 && !existsSync(`/proc/${pid}`)) return;
  // The state must still say that the server did not end cleanly, so that recovery is not skipped.
  rejoin.info(`removing postmaster.pid: its process ${pid} is no PostgreSQL server of this directory`);
  removeFileDurably(path);
}

/** Asked for, or half done. */
function isRejoinPending(stateDir: string): boolean {
  return readPhase(stateDir) !== null || readIntent(stateDir) !== null;
}
