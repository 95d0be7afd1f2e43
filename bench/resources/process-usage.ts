/** What a process and a directory use, from /proc and the file system. Linux only. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";

/** Of a second; the kernel's unit for processor time in /proc, the same everywhere. */
const ticksPerSecond = 100;

export interface Usage {
  readonly rssMb: number;
  /** Changed by this process and shared with nobody: of a server's process, without the shared buffers. */
  readonly privateMb: number;
  readonly cpuSeconds: number;
  readonly descriptors: number;
}

/** @throws Error when the process has ended */
export function usageOf(pid: number): Usage {
  const stat = fieldsOf(pid);
  const rollup = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  const kilobytes = (name: string) =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB$`, "m").exec(rollup)?.[1] ?? Number.NaN);
  return {
    rssMb: kilobytes("Rss") / 1024,
    privateMb: kilobytes("Private_Dirty") / 1024,
    cpuSeconds: (Number(stat[11]) + Number(stat[12])) / ticksPerSecond,
    descriptors: readdirSync(`/proc/${pid}/fd`).length,
  };
}

export function parentOf(pid: number): number {
  return Number(fieldsOf(pid)[1]);
}

/** From the third one on, the state; the second one, the name, may hold anything. */
function fieldsOf(pid: number): string[] {
  const text = readFileSync(`/proc/${pid}/stat`, "utf8");
  return text.slice(text.lastIndexOf(")") + 2).split(" ");
}

/** Of all files below, in kilobytes; a file that goes away meanwhile counts nothing. */
export function sizeKb(directory: string): number {
  const sizes = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) =>
    statSync(join(directory, name), { throwIfNoEntry: false }),
  );
  return sizes.reduce((sum, stat) => sum + (stat?.isFile() === true ? stat.size : 0), 0) / 1024;
}
