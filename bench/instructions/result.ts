/** The result of `bench/instructions.sh`. */
import type { Machine } from "../lib/machine.js";

export const variants = ["stock", "0.1.0", "current"] as const;
export type Variant = (typeof variants)[number];

export const workloads = ["select", "tpcb", "quorumInsert", "quorumTpcb"] as const;
export type Workload = (typeof workloads)[number];

export const workloadNames: Readonly<Record<Workload, string>> = {
  select: "read-only",
  tpcb: "TPC-B",
  quorumInsert: "single insert, quorum mode",
  quorumTpcb: "TPC-B, quorum mode",
};

/** Instructions per transaction. */
export type Counts = Readonly<Record<Workload, number>>;

export interface InstructionsResult {
  readonly transactions: number;
  readonly counts: Readonly<Partial<Record<Variant, Counts>>>;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

const ceiling = 1.01;

export function isHeld({ stock, current }: InstructionsResult["counts"]): boolean {
  return !stock || !current || workloads.every((name) => current[name] <= ceiling * stock[name]);
}

/** A table with a head row. */
export function rowsOf(counts: InstructionsResult["counts"]): string[][] {
  const measured = variants.filter((variant) => counts[variant] !== undefined);
  const cell = (variant: Variant, workload: Workload) => {
    const [count = 0, stock] = [counts[variant]?.[workload], counts.stock?.[workload]];
    if (variant === "stock" || stock === undefined) return String(count);
    return `${count} (${count < stock ? "" : "+"}${(100 * (count / stock - 1)).toFixed(2)} %)`;
  };
  return [
    ["", ...measured],
    ...workloads.map((workload) => [workloadNames[workload], ...measured.map((variant) => cell(variant, workload))]),
  ];
}
