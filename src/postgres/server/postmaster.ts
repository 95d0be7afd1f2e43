/** Signals the local server and determines from its files whether it has stopped. */

import { closeSync, existsSync, openSync, readlinkSync, readSync, realpathSync, statSync } from "node:fs";
import { stat as statFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { readText, readTextSync } from "../../storage/limited-read.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import type { ControlFileDetails } from "../formats/control-file.js";
import { ControlFileError, readControlFile } from "../formats/control-file.js";
import { segmentName } from "../formats/wal-chain.js";
import { recordEnd } from "../formats/wal-page.js";
import { lengthBytes, recordLength } from "../formats/wal-record.js";
import { serversIn, signalUnlessGone, statFields, titleOf } from "../os/processes.js";

const signals = { fast: "SIGINT", immediate: "SIGQUIT", reload: "SIGHUP" } as const;

/**
 * Signals the postmaster of `pgdata`; does not wait for it to exit.
 * @param expectedPid if given, a server with another PID is not signaled
 * @returns false when no server runs there
 */
export async function stopServer(pgdata: string, mode: "fast" | "immediate", expectedPid?: number): Promise<boolean> {
  return signalServer(pgdata, mode, expectedPid);
}

/** Makes the server reload its configuration. Parameters and result are as for `stopServer`. */
export async function reloadServer(pgdata: string, expectedPid?: number): Promise<boolean> {
  return signalServer(pgdata, "reload", expectedPid);
}

function signalServer(pgdata: string, what: keyof typeof signals, expectedPid?: number): boolean {
  const pid = readPostmasterPid(pgdata);
  if (pid === null || !runsIn(pid, pgdata)) return false;
  if (expectedPid !== undefined && pid !== expectedPid) {
    const message = `postmaster.pid in ${pgdata} names process ${pid}, not ${expectedPid}: no signal was sent`;
    throw new ServerError("SERVER_PROCESS", message);
  }
  try {
    process.kill(pid, signals[what]);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ESRCH") return false;
    throw new ServerError(
      "SERVER_PROCESS",
      `could not signal server process ${pid} in ${pgdata}: ${describeError(error)}`,
    );
  }
}

/**
 * True if a postmaster is running; orphaned backends do not count. After a crash, postmaster.pid may name an unrelated
 * process.
 */
export function isServerRunning(pgdata: string): boolean {
  // A stand-alone backend writes its pid negated.
  const pid = Math.abs(Number(readPidFile(pgdata)?.split("\n")[0]));
  return serversIn(pgdata, [pid]).length > 0;
}

/**
 * True if the stopped server's postmaster saw all of its processes exit, as after a backend crash or an immediate
 * shutdown. Only then does it remove postmaster.pid; a killed postmaster leaves the file. The exception is a fatal
 * error in the postmaster itself, which leaves processes behind. A moved directory or a lost volume proves nothing.
 */
export function hasEndedWhole(pgdata: string): boolean {
  const isThere = existsSync(join(pgdata, "global", "pg_control"));
  return isThere && readPidFile(pgdata) === null && serversIn(pgdata).every(isLogCollector);
}

/** The logging collector commits nothing, and exits only after every writer to the log, including this agent. */
export function isLogCollector(pid: number): boolean {
  // The title of a session whose role is named "logger" would have more words. PostgreSQL 19 says "syslogger".
  return /^postgres: (?:.*: )?(?:sys)?logger$/.test(titleOf(pid));
}

/** True if a shutdown has been requested in any mode. */
export function isStopping(pgdata: string): boolean {
  return showsStopping(readPidFile(pgdata));
}

/**
 * Returns a periodic `isStopping` that does not block the event loop, and rejects if postmaster.pid cannot be read. It reads
 * each version of the file only twice: the second reading catches a write that a coarse timestamp does not show.
 */
export function stoppingPoll(pgdata: string): () => Promise<boolean> {
  const path = join(pgdata, "postmaster.pid");
  let last = { ctimeMs: Number.NaN, isFinal: false, isStopping: false };
  return async () => {
    const { ctimeMs } = await statFile(path);
    const isSame = ctimeMs === last.ctimeMs;
    if (!isSame || !last.isFinal) last = { ctimeMs, isFinal: isSame, isStopping: showsStopping(await readText(path)) };
    return last.isStopping;
  };
}

function showsStopping(pidFile: string | null): boolean {
  // miscadmin.h, LOCK_FILE_LINE_PM_STATUS
  return pidFile?.split("\n")[7]?.trim() === "stopping";
}

/** The server is running and has finished starting. */
export function isReady(pgdata: string): boolean {
  return readPidFile(pgdata)?.split("\n")[7]?.trim() === "ready" && isServerRunning(pgdata);
}

/** Identifies one run of the server, since a container reuses the PID. Returns "" if no server is running. */
export function serverRunOf(pgdata: string): string {
  // miscadmin.h, LOCK_FILE_LINE_PID and LOCK_FILE_LINE_START_TIME
  const [pid, , startedAt] = readPidFile(pgdata)?.split("\n") ?? [];
  return pid === undefined ? "" : `${pid} ${startedAt}`;
}

/** True if the running server may have read the file before its last change. A rename counts as a change. */
export function hasChangedSinceStart(pgdata: string, file: string): boolean {
  const [, startedAt] = serverRunOf(pgdata).split(" ");
  // The start time is in whole seconds, and a file's time can lag behind the clock by a tick.
  return statSync(file).ctimeMs >= (Number(startedAt) - 1) * 1000;
}

function readPidFile(pgdata: string): string | null {
  try {
    return readTextSync(join(pgdata, "postmaster.pid"));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw new ServerError("SERVER_PROCESS", `postmaster.pid in ${pgdata} cannot be read: ${describeError(error)}`);
  }
}

function readPostmasterPid(pgdata: string): number | null {
  const text = readPidFile(pgdata);
  if (text === null) return null;
  // A stand-alone backend writes its pid negated; in a container the postmaster may be process 1.
  const pid = Number(text.split("\n")[0]);
  if (!Number.isInteger(pid) || pid < 1) {
    throw new ServerError("SERVER_PROCESS", `postmaster.pid in ${pgdata} does not name a postmaster`);
  }
  return pid;
}

/** Terminates backends like pg_terminate_backend(), without a connection. @returns how many were still running */
export function endBackends(pgdata: string, pids: readonly number[]): number {
  const left = serversIn(pgdata, [...new Set(pids)]);
  for (const pid of left) signalUnlessGone(pid, "SIGTERM");
  return left.length;
}

/** postmaster.pid survives a crash and its PID may be reused, so check the process's working directory. */
function runsIn(pid: number, pgdata: string): boolean {
  try {
    return readlinkSync(`/proc/${pid}/cwd`) === realpathSync(pgdata);
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code;
    if (code === "ENOENT" || code === "ESRCH") return false;
    throw new ServerError("SERVER_PROCESS", `process ${pid} cannot be checked: ${describeError(error)}`);
  }
}

/** Has `supervise` start the server again as soon as it has exited. Does nothing under another service manager. */
export function skipRestartDelay(postmasterPid: number): void {
  const parent = statFields(postmasterPid)?.[1];
  if (parent !== undefined && parent === process.env.PG_REPLICA_SUPERVISE_PID)
    signalUnlessGone(Number(parent), "SIGUSR1");
}

/** False for a process that is stopped, traced, busy, waiting for a disk or gone. */
export function isAsleep(pid: number): boolean {
  try {
    const stat = readTextSync(`/proc/${pid}/stat`, "latin1");
    // The format is "pid (name) state ...", and the name can contain any character.
    return stat.charAt(stat.lastIndexOf(")") + 2) === "S";
  } catch {
    // The exit of the process is detected elsewhere.
    return false;
  }
}

const checkPollMs = 1;

/**
 * Waits until pg_control says "shut down" and returns the end of the shutdown checkpoint record.
 *
 * On a standby that has replayed the record, pg_last_wal_replay_lsn() is exactly the record's aligned end:
 * start + total length, rounded up to 8, plus the header of the next page when the record goes over a page's end. A
 * standby has all of this server's WAL when its replay position is at or beyond that value.
 */
export async function waitForShutdownCheckpoint(pgdata: string, deadlineMs: number): Promise<Lsn> {
  const deadline = new Deadline(deadlineMs);
  let last = "";
  for (;;) {
    const found = readShutdown(pgdata);
    if ("lsn" in found) return found.lsn;
    last = found.why;
    if (deadline.passed) {
      const message = `${pgdata} was not shut down as a primary within ${deadlineMs} ms: ${last}`;
      throw new ServerError("SERVER_STATE", message);
    }
    await sleep(checkPollMs);
  }
}

function readShutdown(pgdata: string): { lsn: Lsn } | { why: string } {
  try {
    const control = readControlFile(pgdata);
    if (control.state !== "shut down") return { why: `its state is "${control.state}"` };
    return { lsn: checkpointEnd(pgdata, control) };
  } catch (error) {
    // The server writes pg_control without locking, so retry a torn read.
    if (error instanceof ControlFileError && error.code === "CONTROL_FILE_DAMAGED") return { why: error.message };
    throw error;
  }
}

function checkpointEnd(pgdata: string, control: ControlFileDetails): Lsn {
  const start = parseLsn(control.checkpointLsn);
  const segmentBytes = BigInt(control.walSegmentBytes);
  const path = join(pgdata, "pg_wal", segmentName(control.timeline, start / segmentBytes, segmentBytes));
  const file = openSync(path, "r");
  try {
    const record = new DataView(new ArrayBuffer(lengthBytes));
    const offset = Number(start % segmentBytes);
    if (readSync(file, record, 0, lengthBytes, offset) !== lengthBytes) {
      throw new ServerError("SERVER_STATE", `${path} ends before byte ${offset}`);
    }
    return formatLsn(recordEnd(start, recordLength(record), control));
  } finally {
    closeSync(file);
  }
}
