/**
 * Allows one `prepare` or clone per data directory, and cleans up orphaned tools.
 *
 * The lock is flock(2) on `prepare.lock`. Node cannot call it, so util-linux's `flock` locks an inherited descriptor.
 * The lock belongs to the open file: it survives the exit of `flock`, is shared by every tool that inherits the file,
 * and is released at the last close. As a result:
 * - The kernel arbitrates the lock, even between containers that share the volume but not the process table.
 * - A tool that outlives a killed `prepare`, such as pg_basebackup's forked WAL streamer, keeps the lock and can be
 *   found by its open file. It is killed first, because it may still write.
 */
import { spawnSync } from "node:child_process";
import { closeSync, constants, fstatSync, ftruncateSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { readTextSync } from "../../storage/limited-read.js";
import { endAtOnce, holdersOf, type RunningProcess, startTimeOf } from "../os/processes.js";
import { PrepareError } from "./errors.js";

export interface ToolLock {
  /** Every tool must inherit this descriptor. */
  readonly fd: number;
  release(): void;
}

const tools: ReadonlySet<string> = new Set(["pg_basebackup", "pg_rewind", "postgres", "pgbackrest", "flock"]);
const takeOverMs = 10_000;

/**
 * @param directory an existing directory for the lock file
 * @throws PrepareError `PREPARE_LOCKED` if another prepare or clone is running
 */
export async function acquireToolLock(directory: string, log: (message: string) => void): Promise<ToolLock> {
  const path = join(directory, "prepare.lock");
  const fd = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600);
  try {
    const deadline = performance.now() + takeOverMs;
    while (!tryLock(fd)) {
      const holders = await settledHolders(fd);
      const others = holders.filter((holder) => !tools.has(holder.program));
      // The owner's open files may be hidden from us; its process id and start time are not.
      const owner = liveOwner(path);
      if (owner !== null) {
        throw new PrepareError("PREPARE_LOCKED", `another prepare is running: process ${owner} holds ${path}`);
      }
      if (others.length > 0) {
        const list = others.map((other) => `${other.program || "a process"} (pid ${other.pid})`).join(", ");
        throw new PrepareError("PREPARE_LOCKED", `another prepare is running: ${list} holds ${path}`);
      }
      if (performance.now() > deadline) {
        const message = `${path} is locked by a process that is not visible or does not exit; check whether another container or user is using the directory`;
        throw new PrepareError("PREPARE_LOCKED", message);
      }
      for (const holder of holders) endLeftOver(holder, log);
      await sleep(20);
    }
    noteOwner(fd);
    return { fd, release: () => closeSync(fd) };
  } catch (error) {
    closeSync(fd);
    throw error;
  }
}

/** Overwrites in place, which needs no space, because a killed clone may have filled the disk. */
function noteOwner(fd: number): void {
  const text = `${process.pid} ${startTimeOf(process.pid)}\n`;
  writeSync(fd, text.padEnd(ownerBytes), 0);
  ftruncateSync(fd, ownerBytes);
}

const ownerBytes = 48;

/** Returns the recorded owner of the lock, if it is still running. */
function liveOwner(path: string): number | null {
  const [pid, startTime] = readTextSync(path).trim().split(" ");
  if (pid === undefined || startTime === undefined || Number(pid) === process.pid) return null;
  return startTimeOf(Number(pid)) === startTime ? Number(pid) : null;
}

function tryLock(fd: number): boolean {
  const result = spawnSync("flock", ["-n", "3"], { stdio: ["ignore", "ignore", "pipe", fd] });
  if (result.error !== undefined) {
    const message = `could not run program "flock" (package util-linux): ${result.error.message}`;
    throw new PrepareError("PREPARE_LOCKED", message, { cause: result.error });
  }
  if (result.status === 0) return true;
  if (result.status === 1) return false;
  const output = result.stderr.toString().trim();
  throw new PrepareError("PREPARE_LOCKED", `flock exited with status ${result.status}: ${output}`);
}

/**
 * Scans /proc twice. The first scan can miss a starting prepare and see only its tool. The prepare opens the file
 * before its tool does, so the second scan finds it.
 */
async function settledHolders(fd: number): Promise<RunningProcess[]> {
  const file = fstatSync(fd, { bigint: true });
  const first = new Set(holdersOf(file).map((holder) => holder.pid));
  const second = holdersOf(file);
  // A new holder is not known to be an orphan, so it is reported only if it is not a tool.
  return second.filter((holder) => first.has(holder.pid) || !tools.has(holder.program));
}

function endLeftOver(holder: RunningProcess, log: (message: string) => void): void {
  log(`terminating ${holder.program} (pid ${holder.pid}), left behind by a prepare that was killed`);
  endAtOnce(holder.pid);
}
