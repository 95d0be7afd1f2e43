/** What the processes of a server and its agent have cost, from /proc. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";

export interface ServerProcess {
  readonly pid: number;
  /** As `ps` shows it: PostgreSQL's processes say there what they are. */
  readonly title: string;
}

export interface Memory {
  readonly rssBytes: number;
  /** What is shared counts in part. */
  readonly pssBytes: number;
  /** What nobody else has and no file could give back: what the process really costs. */
  readonly privateDirtyBytes: number;
}

/** Of this many a second, whatever the kernel's own tick is (USER_HZ). */
const ticksPerSecond = 100;

/** Server, backends and agent work in the data directory, and nothing else does. */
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

/** Processor time of all its threads that live. */
export function ownCpuMs(pid: number): number {
  return sumOfThreads(pid, (thread) => Number(readFileSync(`${thread}/schedstat`, "utf8").split(" ")[0]) / 1e6);
}

/** How often it has gone to sleep, in all: each time something woke it again. */
export function sleeps(pid: number): number {
  return sumOfThreads(pid, (thread) => numberOf(readFileSync(`${thread}/status`, "utf8"), "voluntary_ctxt_switches"));
}

/** Processor time of its children that have ended and that it has taken notice of, and theirs. */
export function childrenCpuMs(pid: number): number {
  const fields = statOf(pid);
  return ((Number(fields[13]) + Number(fields[14])) * 1000) / ticksPerSecond;
}

/**
 * Whether a child has ended that it has not taken notice of: until then nobody tells that child's processor time. It has no memory
 * (vsize), and so no title, for a good while before it is a zombie.
 */
export function hasEndedChildren(pid: number): boolean {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) => unlessEnded(() => statOf(Number(name))))
    .some((fields) => Number(fields[1]) === pid && fields[20] === "0");
}

/** Of a server with all that works in its directory, what has ended too. */
export function serverCpuMs(pgdata: string, postmaster: number): number {
  return cpuMsWithEnded(serverProcesses(pgdata), postmaster);
}

function cpuMsWithEnded(living: readonly ServerProcess[], postmaster: number): number {
  return living
    .flatMap(({ pid }) => unlessEnded(() => ownCpuMs(pid)))
    .reduce((sum, ms) => sum + ms, childrenCpuMs(postmaster));
}

/**
 * The part of `serverCpuMs` that pg_replica spends by the clock, whatever the load: agent, supervisor, the agent's sessions (the only ones
 * on the server's socket), and the connections that it probes with. Of use between two moments in which no other session began or ended.
 */
export function upkeepCpuMs(pgdata: string, postmaster: number): number {
  const isUpkeep = (one: ServerProcess) =>
    one.pid === postmaster || isAgent(one) || /pg_replica supervisor|\[local\]/.test(one.title);
  return cpuMsWithEnded(serverProcesses(pgdata).filter(isUpkeep), postmaster);
}

/** Whether a server has sessions whose title holds `part`, or ended ones whose processor time it has not counted yet. */
export function hasSessions(pgdata: string, postmaster: number, part: string): boolean {
  // In this order: one that ends between the two looks is seen by the second.
  return serverProcesses(pgdata).some(({ title }) => title.includes(part)) || hasEndedChildren(postmaster);
}

/** From the third field on, the state: the name before it may hold anything. */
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
  if (found === undefined) throw new Error(`/proc tells nothing of ${name}`);
  return Number(found);
}

/** Nothing of a process that has ended since it was listed. */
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
