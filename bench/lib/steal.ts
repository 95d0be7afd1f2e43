/** Measures steal time, during which a virtual CPU had work but the hypervisor ran something else (proc_stat(5)). */
import { readFileSync } from "node:fs";
import { round } from "./statistics.js";

/**
 * The columns of /proc/stat from `user` to `steal`. The guest columns that follow are already included in `user` and
 * `nice`.
 */
const columns = 8;

/** @returns steal time as a percentage of all CPU time, including idle time, between two readings of /proc/stat */
export function stealPercent(before: string, after: string): number {
  const earlier = ticksOf(before);
  const passed = ticksOf(after).map((ticks, column) => ticks - (earlier[column] ?? 0));
  const total = passed.reduce((sum, ticks) => sum + ticks, 0);
  return total === 0 ? 0 : round((100 * (passed.at(-1) ?? 0)) / total);
}

function ticksOf(stat: string): number[] {
  const ticks = /^cpu +(.*)/.exec(stat)?.[1]?.split(" ") ?? [];
  if (ticks.length < columns) throw new Error("/proc/stat does not begin with the total CPU times");
  return ticks.slice(0, columns).map(Number);
}

const readStat = () => readFileSync("/proc/stat", "utf8");
const atStart = readStat();

/** Returns the steal percentage since the benchmark started. */
export function stealPercentSoFar(): number {
  return stealPercent(atStart, readStat());
}
