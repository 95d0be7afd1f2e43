/**
 * What a dead postmaster has left behind. Its worker ends every process that it finds in shared memory, but one that was being
 * forked at that moment is not there yet, and may then wait for ever for a lock that one of the others had. As long as it
 * is attached to that memory, PostgreSQL refuses to start: "pre-existing shared memory block is still in use".
 * Before PostgreSQL 14 the archiver is not attached, and lives until its archive command has ended.
 */

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { readFileIfThere } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import { endAtOnce, serversIn, titleOf } from "../os/processes.js";

/** They end by themselves as a rule, and the worker needs a moment to see it and to tell the agent. */
const graceMs = 2000;
/** A process that does not end when it is killed waits for a disk, and PostgreSQL will say who is in its way. */
const timeoutMs = 10_000;
const pollMs = 20;

/** Returns at once while the postmaster lives, or when nothing is left of it. */
export async function endOrphans(pgdata: string, log: (text: string) => void): Promise<void> {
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
function readPidFile(pgdata: string): { postmaster: number; memory: string | undefined } {
  const lines = readFileIfThere(join(pgdata, "postmaster.pid"))?.split("\n") ?? [];
  return {
    // A stand-alone backend writes its number negated.
    postmaster: Math.abs(Number(lines[0])),
    memory: /^\s*\d+\s+(\d+)\s*$/.exec(lines[6] ?? "")?.[1],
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
