/**
 * pgBackRest's asynchronous archive-push and archive-get. They detach from the server, work through a list that they made at
 * their start, and leave their results in a spool, by file name alone.
 */
import { globSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { removeTree } from "../../storage/deletion.js";
import { Deadline } from "../deadline.js";
import { descendantsOf, processTable } from "../os/process-activity.js";
import { endAtOnce, holdersOf, runningPids, startTimeOf, titleOf, workingIn } from "../os/processes.js";

/** A process that takes longer to exit is waiting for a disk, and does nothing more afterwards. */
const exitLimitMs = 5000;

/** Has the locks and the spool of managed backups. */
export function transferDirectory(pgdata: string): string {
  return join(pgdata, "pg_replica", "pgbackrest");
}

/** The processes that have an archive lock in `directory` or in one of its subdirectories, and their workers. */
export function backgroundTransfers(directory: string): number[] {
  const holders = globSync(["*.lock", "*/*.lock"], { cwd: directory })
    .filter((name) => /-archive(-\d+)?\.lock$/.test(name))
    .flatMap((name) => statSync(join(directory, name), { bigint: true, throwIfNoEntry: false }) ?? [])
    .flatMap(holdersOf);
  return holders.flatMap(({ pid }) => [pid, ...descendantsOf(processTable(), pid).map((worker) => worker.pid)]);
}

/** Returns false if there were none. */
export async function endBackgroundTransfers(directory: string): Promise<boolean> {
  const pids = backgroundTransfers(directory);
  for (const pid of pids) endAtOnce(pid);
  const deadline = new Deadline(exitLimitMs);
  while (pids.some((pid) => startTimeOf(pid) !== null) && !deadline.passed) await sleep(10);
  return pids.length > 0;
}

/**
 * Makes a running server archive with new settings. The background process would keep the old ones to the end of its list,
 * and archive_command would wait a minute for a process that has been killed.
 */
export async function restartBackgroundArchiving(pgdata: string): Promise<void> {
  if (!(await endBackgroundTransfers(transferDirectory(pgdata)))) return;
  const isPush = (pid: number) => titleOf(pid).split(" ").at(-2) === "archive-push";
  for (const pid of workingIn(pgdata, runningPids()).filter(isPush)) endAtOnce(pid);
}

/**
 * For a stopped server. A rewind, restore or upgrade can put other contents under the name of a queued file. A surviving
 * process would archive those, and an old result in the spool would pass for theirs.
 */
export async function resetBackgroundArchiving(pgdata: string): Promise<void> {
  await endBackgroundTransfers(transferDirectory(pgdata));
  await removeTree(join(transferDirectory(pgdata), "archive"), "own");
}
