/**
 * What a dead postmaster has left behind. Its worker ends every process that it finds in shared memory, but one that was being
 * forked at that moment is not there yet, and may then wait for ever for a lock that one of the others had. As long as it
 * is attached to that memory, PostgreSQL refuses to start: "pre-existing shared memory block is still in use".
 * Before PostgreSQL 14 the archiver is not attached, and lives until its archive command has ended.
 *
 * Its lock files also prevent a start if another process of the server's user has its process ID, as after a power failure.
 */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { readFileIfThere, removeFileDurably } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import { parseList } from "../config/start-settings.js";
import { endAtOnce, isOtherProcess, serversIn, titleOf } from "../os/processes.js";
import { isLogCollector } from "../server/postmaster.js";
import type { PrepareOptions } from "./types.js";

/** They end by themselves as a rule, and the worker needs a moment to see it and to tell the agent. */
const graceMs = 2000;
/** A process that does not end when it is killed waits for a disk, and PostgreSQL will say who is in its way. */
const timeoutMs = 10_000;
const pollMs = 20;

/**
 * Ends the processes and removes the lock files that would prevent the next start. Does nothing while the postmaster lives.
 * @param readSetting finds the socket directories after the first, which postmaster.pid does not name
 */
export async function clearDeadServer(
  pgdata: string,
  log: (text: string) => void,
  readSetting?: PrepareOptions["readSetting"],
): Promise<void> {
  await endOrphans(pgdata, log);
  const path = join(pgdata, "postmaster.pid");
  if (!existsSync(path) || !serversIn(pgdata).every(isLogCollector)) return;
  // PostgreSQL reports an invalid configuration itself.
  const socketDirectories = (await readSetting?.("unix_socket_directories").catch(() => "")) ?? "";
  const { postmaster, lines } = readPidFile(pgdata);
  if (lines.length === 0) return;
  const isMisleading = !(postmaster > 0) || isOtherProcess(postmaster, pgdata);
  if (!isMisleading && existsSync(`/proc/${postmaster}`)) return;
  // Remove these even if the process ID is free. A rejoin removes postmaster.pid, and the ID may be taken before it ends.
  removeSocketLocks(lines, parseList(socketDirectories), log);
  // Keep a harmless postmaster.pid, because PostgreSQL uses it to find leftover shared memory.
  if (!isMisleading) return;
  log(`removing stale file "${path}", which does not name a PostgreSQL server of this directory`);
  removeFileDurably(path);
}

/**
 * Removes the lock files of the Unix sockets of the postmaster that wrote `pidLines`. Each begins with the same four lines:
 * the process ID, the data directory, the start time and the port. The fifth line is the first socket directory.
 */
function removeSocketLocks(pidLines: string[], directories: string[], log: (text: string) => void): void {
  const [, , , port, firstDirectory] = pidLines;
  if (!firstDirectory) return;
  for (const directory of new Set([firstDirectory, ...directories])) {
    const path = join(directory, `.s.PGSQL.${port}.lock`);
    try {
      if (readFileIfThere(path)?.startsWith(`${pidLines.slice(0, 4).join("\n")}\n`)) removeFileDurably(path);
    } catch (error) {
      log(`could not remove lock file "${path}": ${describeError(error)}`);
    }
  }
}

/** Returns at once while the postmaster lives, or when nothing is left of it. */
async function endOrphans(pgdata: string, log: (text: string) => void): Promise<void> {
  const startedMs = performance.now();
  const waitedMs = () => performance.now() - startedMs;
  let isTold = false;
  while (!orphansIn(pgdata).next().done && waitedMs() < timeoutMs) {
    if (waitedMs() >= graceMs) {
      const left = orphansIn(pgdata).toArray();
      if (!isTold) log(`terminating processes left behind by a crashed server in ${pgdata} (pid ${left.join(", ")})`);
      isTold = true;
      for (const pid of left) endWithChildren(pid);
    }
    await sleep(pollMs);
  }
}

/** Is lazy, because reading the maps of hundreds of processes would compete with the failover. */
function* orphansIn(pgdata: string): Generator<number> {
  const { postmaster, memory } = readPidFile(pgdata);
  if (memory === undefined) return;
  const found = serversIn(pgdata);
  if (!found.includes(postmaster)) yield* found.values().filter((pid) => isAttached(pid, memory) || isArchiver(pid));
}

/** It outlives a postmaster that was killed: its first line is the process, the seventh the shared memory. */
function readPidFile(pgdata: string): { postmaster: number; memory: string | undefined; lines: string[] } {
  const lines = readFileIfThere(join(pgdata, "postmaster.pid"))?.split("\n") ?? [];
  return {
    // A stand-alone backend writes its number negated.
    postmaster: Math.abs(Number(lines[0])),
    memory: /^\s*\d+\s+(\d+)\s*$/.exec(lines[6] ?? "")?.[1],
    lines,
  };
}

/** Each server process leads a group of its own: what a command of its left running would go on writing to the archive. */
function endWithChildren(pid: number): void {
  endAtOnce(-pid);
  endAtOnce(pid);
}

export function isArchiver(pid: number): boolean {
  return /^postgres: (?:.*: )?archiver\b/.test(titleOf(pid));
}

/** A segment of System V shared memory is mapped as a file whose inode is the segment's number (proc(5)). */
export function isAttached(pid: number, memory: string): boolean {
  try {
    const maps = readTextSync(`/proc/${pid}/maps`, "latin1").split("\n");
    return maps.some((line) => line.includes(" /SYSV") && line.split(/\s+/)[4] === memory);
  } catch {
    // It has ended.
    return false;
  }
}
