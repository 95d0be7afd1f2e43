/** Reads the resource use of a process or directory from /proc and the file system. Linux only. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";

/** /proc reports CPU time in these ticks per second on every system. */
const ticksPerSecond = 100;

export interface Usage {
  readonly rssMb: number;
  /** Private dirty memory. For a server process, this excludes shared buffers. */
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

/** Parse from the third field, the state, because the name in the second can contain any character. */
function fieldsOf(pid: number): string[] {
  const text = readFileSync(`/proc/${pid}/stat`, "utf8");
  return text.slice(text.lastIndexOf(")") + 2).split(" ");
}

/** Returns the total size of the files in kilobytes, ignoring files that disappear during the scan. */
export function sizeKb(directory: string): number {
  const sizes = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) =>
    statSync(join(directory, name), { throwIfNoEntry: false }),
  );
  return sizes.reduce((sum, stat) => sum + (stat?.isFile() === true ? stat.size : 0), 0) / 1024;
}
