/** Reads the resource use of a server's processes and its agent from /proc. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";

export interface ServerProcess {
  readonly pid: number;
  /** The title that `ps` shows, in which PostgreSQL's processes state their role. */
  readonly title: string;
}

export interface Memory {
  readonly rssBytes: number;
  /** Shared pages are counted proportionally. */
  readonly pssBytes: number;
  /** Memory that is neither shared nor backed by a file, which is the real cost of the process. */
  readonly privateDirtyBytes: number;
}

/** Ticks per second in /proc (USER_HZ), regardless of the kernel's own tick rate. */
const ticksPerSecond = 100;

/** Only the server, its backends and the agent have the data directory as their working directory. */
export function serverProcesses(pgdata: string): ServerProcess[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) =>
      unlessEnded(() => {
        if (readlinkSync(`/proc/${name}/cwd`) !== pgdata) return null;
        const words = readFileSync(`/proc/${name}/cmdline`, "utf8").split("\0").filter(Boolean);
        return words.length === 0 ? null : { pid: Number(name), title: words.join(" ") };
      }),
    );
}

export function isAgent({ title }: ServerProcess): boolean {
  return title.endsWith(" agent");
}

/** CPU time of all live threads. */
export function ownCpuMs(pid: number): number {
  return sumOfThreads(pid, (thread) => Number(readFileSync(`${thread}/schedstat`, "utf8").split(" ")[0]) / 1e6);
}

/** The number of times that the process has slept, which equals its wakeups. */
export function sleeps(pid: number): number {
  return sumOfThreads(pid, (thread) => numberOf(readFileSync(`${thread}/status`, "utf8"), "voluntary_ctxt_switches"));
}

/** CPU time of the children that it has reaped, and of their descendants. */
export function childrenCpuMs(pid: number): number {
  const fields = statOf(pid);
  return ((Number(fields[13]) + Number(fields[14])) * 1000) / ticksPerSecond;
}

/**
 * Returns true if a child is exiting or has not been reaped, so that its CPU time is not reported anywhere yet. Such a
 * child loses its memory (vsize) and title well before it becomes a zombie.
 */
export function hasEndedChildren(pid: number): boolean {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) => unlessEnded(() => statOf(Number(name))))
    .some((fields) => Number(fields[1]) === pid && fields[20] === "0");
}

/** Returns the CPU time of all processes that run in the server's directory, including those that have exited. */
export function serverCpuMs(pgdata: string, postmaster: number): number {
  return cpuMsWithEnded(serverProcesses(pgdata), postmaster);
}

function cpuMsWithEnded(living: readonly ServerProcess[], postmaster: number): number {
  return living
    .flatMap(({ pid }) => unlessEnded(() => ownCpuMs(pid)))
    .reduce((sum, ms) => sum + ms, childrenCpuMs(postmaster));
}

/**
 * Returns the part of `serverCpuMs` that pg_replica uses regardless of load: the agent, the supervisor, the agent's
 * sessions (the only ones on the Unix socket) and its probe connections. Two readings are comparable only if no other
 * session began or ended between them.
 */
export function upkeepCpuMs(pgdata: string, postmaster: number): number {
  const isUpkeep = (one: ServerProcess) =>
    one.pid === postmaster || isAgent(one) || /pg_replica supervisor|\[local\]/.test(one.title);
  return cpuMsWithEnded(serverProcesses(pgdata).filter(isUpkeep), postmaster);
}

/** Returns true if the server has sessions whose title contains `part`, or exited sessions that it has not reaped. */
export function hasSessions(pgdata: string, postmaster: number, part: string): boolean {
  // The order matters: a session that exits between the two checks is found by the second.
  return serverProcesses(pgdata).some(({ title }) => title.includes(part)) || hasEndedChildren(postmaster);
}

/** Parse from the third field, the state, because the name before it can contain any character. */
function statOf(pid: number): readonly string[] {
  const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
  return stat.slice(stat.lastIndexOf(")") + 2).split(" ");
}

export function memoryOf(pid: number): Memory {
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  const bytes = (name: string) => numberOf(text, name) * 1024;
  return { rssBytes: bytes("Rss"), pssBytes: bytes("Pss"), privateDirtyBytes: bytes("Private_Dirty") };
}

function sumOfThreads(pid: number, read: (directory: string) => number): number {
  return readdirSync(`/proc/${pid}/task`)
    .flatMap((thread) => unlessEnded(() => read(`/proc/${pid}/task/${thread}`)))
    .reduce((sum, one) => sum + one, 0);
}

function numberOf(text: string, name: string): number {
  const found = new RegExp(`^${name}:\\s+([0-9]+)`, "m").exec(text)?.[1];
  if (found === undefined) throw new Error(`/proc has no ${name} field`);
  return Number(found);
}

/** Skip a process that has exited since it was listed. */
function unlessEnded<T>(read: () => T | null): T[] {
  try {
    const found = read();
    return found === null ? [] : [found];
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ESRCH" || code === "EACCES") return [];
    throw error;
  }
}
