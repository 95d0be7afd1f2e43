/** The result of `bench/scale.sh`, and its targets. */
import type { Machine } from "../lib/machine.js";
import { describeRange, percentile } from "../lib/statistics.js";

export interface Size {
  readonly gigabytes: number;
  readonly files: number;
  readonly databases: number;
}

/** The same events with pg_replica and with stock tools, in milliseconds. */
export type Times = Readonly<Record<"crashGap" | "switchoverGap" | "rejoin" | "copy", readonly number[]>>;

export interface SizeResult {
  /** As measured. */
  readonly size: Size;
  readonly stock: Times;
  readonly managed: Times;
  readonly idle: Readonly<Record<"cpuPercent" | "privateMb" | "doctorMs", number>>;
}

export interface ScaleResult {
  readonly rounds: number;
  readonly clients: number;
  readonly sizes: readonly SizeResult[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export interface ScaleVerdict {
  readonly name: string;
  readonly size: Size;
  readonly unit: string;
  readonly value: number;
  /** The rounds of which `value` is the median. */
  readonly rounds?: readonly number[];
  /** Stock tools at the same size, or pg_replica at the first size. */
  readonly baseline: number;
  readonly limit: number;
}

const timeTargets = [
  { key: "crashGap", name: "write gap, postmaster killed", factor: 1.2, plusMs: 200 },
  { key: "switchoverGap", name: "write gap, switchover", factor: 1.2, plusMs: 200 },
  { key: "rejoin", name: "old primary rewound and streaming", factor: 1.2, plusMs: 1000 },
  { key: "copy", name: "adding a node", factor: 1.1, plusMs: 2000 },
] as const;

const idleTargets = [
  { key: "cpuPercent", name: "agent's CPU, idle after doctor", unit: "%" },
  { key: "privateMb", name: "agent's memory, idle after doctor", unit: "MB" },
  { key: "doctorMs", name: "doctor", unit: "ms" },
] as const;
const idleFactor = 1.5;

export function timeVerdicts(sizes: readonly SizeResult[]): ScaleVerdict[] {
  return timeTargets.flatMap(({ key, name, factor, plusMs }) =>
    sizes.map(({ size, stock, managed }) => {
      const [value, baseline] = [percentile(managed[key], 50), percentile(stock[key], 50)];
      return { name, size, unit: "ms", value, rounds: managed[key], baseline, limit: factor * baseline + plusMs };
    }),
  );
}

export function idleVerdicts([first, ...others]: readonly SizeResult[]): ScaleVerdict[] {
  if (first === undefined) return [];
  return idleTargets.flatMap(({ key, name, unit }) => {
    const baseline = first.idle[key];
    return others.map(({ size, idle }) => ({
      name,
      size,
      unit,
      value: idle[key],
      baseline,
      limit: idleFactor * baseline,
    }));
  });
}

export const isMet = ({ value, limit }: ScaleVerdict) => value <= limit;

export function describeSize({ gigabytes, files }: Size): string {
  return `${gigabytes} GB, ${files} files`;
}

/** A table with a head row. */
export function rowsOf(verdicts: readonly ScaleVerdict[], baselineName: string): string[][] {
  const rows = verdicts.map((verdict) => {
    const { name, size, unit, value, rounds, baseline, limit } = verdict;
    const amount = (number: number) => `${number.toFixed(unit === "ms" ? 0 : 2)} ${unit}`;
    const target = `${amount(limit)}${isMet(verdict) ? "" : ", **missed**"}`;
    const measured = rounds === undefined ? amount(value) : `${amount(value)} (${describeRange(rounds)})`;
    return [name, describeSize(size), measured, amount(baseline), `${(value / baseline).toFixed(2)} x`, target];
  });
  return [["", "size", "pg_replica", baselineName, "ratio", "target"], ...rows];
}

/** The second table needs two sizes. */
export function tablesOf(sizes: readonly SizeResult[]): string[][][] {
  const [first, second] = sizes;
  const idle = first && second ? [rowsOf(idleVerdicts(sizes), `at ${describeSize(first.size)}`)] : [];
  return [rowsOf(timeVerdicts(sizes), "stock"), ...idle];
}
