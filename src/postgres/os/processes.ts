/** What /proc tells about other processes, and their end. Entries that vanish or belong to others while we look are skipped. */
import { type BigIntStats, readdirSync, readlinkSync, statSync } from "node:fs";
import { basename, resolve } from "node:path";
import { errorCode } from "../../storage/errors.js";
import { readKernelFile, readTextSync } from "../../storage/limited-read.js";

export interface RunningProcess {
  readonly pid: number;
  /** File name of its program, or "" when it cannot be seen. */
  readonly program: string;
}

export function runningPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .map(Number);
}

function programOf(pid: number): string {
  try {
    // A package upgrade removes the program of a running process.
    return basename(readlinkSync(`/proc/${pid}/exe`).replace(/ \(deleted\)$/, ""));
  } catch {
    return "";
  }
}

/** As `ps` shows a process of a server: "postgres: CLUSTER_NAME: archiver ..."; "" when it has ended. */
export function titleOf(pid: number): string {
  try {
    return readTextSync(`/proc/${pid}/cmdline`, "latin1").replaceAll("\0", " ").trimEnd();
  } catch {
    return "";
  }
}

/** Empty also if the kernel does not list children. */
export function childrenOf(pid: number): number[] {
  return readKernelFile(`/proc/${pid}/task/${pid}/children`).split(" ").filter(Boolean).map(Number);
}

/** When a process started, in clock ticks since boot; null when it is gone or a zombie. With the pid it names a process. */
export function startTimeOf(pid: number): string | null {
  const fields = statFields(pid);
  return fields === null || fields[0] === "Z" || fields[0] === "X" ? null : (fields[19] ?? null);
}

/** What it has used so far, of its own and of the kernel's time; null when it is gone. */
export function processorTicksOf(pid: number, fields = statFields(pid)): number | null {
  return fields === null ? null : Number(fields[11]) + Number(fields[12]);
}

/** Fields of /proc/PID/stat after the name, which may itself contain blanks and parentheses. */
export function statFields(pid: number): string[] | null {
  try {
    const text = readTextSync(`/proc/${pid}/stat`);
    return text.slice(text.lastIndexOf(")") + 2).split(" ");
  } catch {
    return null;
  }
}

/** Processes that have this file open, other than this one. */
export function holdersOf(file: BigIntStats): RunningProcess[] {
  return runningPids()
    .filter((pid) => pid !== process.pid && hasOpen(pid, file))
    .map((pid) => ({ pid, program: programOf(pid) }));
}

function hasOpen(pid: number, file: BigIntStats): boolean {
  let names: string[];
  try {
    names = readdirSync(`/proc/${pid}/fd`);
  } catch {
    return false;
  }
  return names.some((name) => isSameFile(statOrNull(`/proc/${pid}/fd/${name}`), file));
}

/** Also when somebody has put the program aside, as postgres.old, to install another one. */
const isPostgres = (program: string) => /^postgres(?:\W|$)/.test(program);

/** PostgreSQL processes that work in this data directory: the postmaster and every backend, also orphaned ones. */
export function serversIn(pgdata: string, among: readonly number[] = runningPids()): number[] {
  return workingIn(
    pgdata,
    among.filter((pid) => pid !== process.pid && isPostgres(programOf(pid))),
  );
}

/**
 * True if a process has this ID and is certainly not a server of this data directory. A server that has more capabilities than
 * this process hides its program and its directory, but not its name.
 */
export function isOtherProcess(pid: number, pgdata: string): boolean {
  const name = readKernelFile(`/proc/${pid}/comm`);
  if (name === "") return false;
  if (startTimeOf(pid) === null) return true;
  if (statOrNull(`/proc/${pid}/cwd`) === null) return !isPostgres(name) && !name.startsWith("postmaster");
  return serversIn(pgdata, [pid]).length === 0;
}

/** The processes among `pids` that have this working directory. */
export function workingIn(path: string, pids: readonly number[]): number[] {
  const directory = statOrNull(path);
  return directory === null ? [] : pids.filter((pid) => isSameFile(statOrNull(`/proc/${pid}/cwd`), directory));
}

/** False for a process of another user, or one in a container where `path` names another file. */
export function seesSameFile(pid: number, path: string): boolean {
  const file = statOrNull(path);
  return file !== null && isSameFile(statOrNull(`/proc/${pid}/root${resolve(path)}`), file);
}

export function endAtOnce(pid: number): void {
  signalUnlessGone(pid, "SIGKILL");
}

/** Whoever has ended meanwhile is no error. */
export function signalUnlessGone(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if (errorCode(error) !== "ESRCH") throw error;
  }
}

function isSameFile(a: BigIntStats | null, b: BigIntStats): boolean {
  return a !== null && a.dev === b.dev && a.ino === b.ino;
}

function statOrNull(path: string): BigIntStats | null {
  try {
    return statSync(path, { bigint: true });
  } catch {
    return null;
  }
}
