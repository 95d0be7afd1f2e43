/** The result of `bench/heavy.sh`, and its targets. */
import type { Machine } from "../lib/machine.js";
import type { Size } from "../scale/result.js";
import type { Conditions, Operation } from "./options.js";

export interface Writes {
  readonly seconds: number;
  readonly commits: number;
  readonly longestCommitMs: number;
  readonly longestCheckpointMs: number;
  readonly failovers: number;
  readonly lapses: number;
  readonly clientErrors: readonly string[];
}

export type OperationResult = { readonly name: Operation; readonly stockMs: number } & (
  | { readonly kind: "done"; readonly managedMs: number }
  | { readonly kind: "failed"; readonly why: string }
);

export interface Block {
  readonly cpuMs: number;
  /** The step of the benchmark. */
  readonly during: string;
}

/** The rows that were not chosen are absent. */
export interface Measured {
  /** As measured. */
  readonly size: Size;
  readonly operations: readonly OperationResult[];
  readonly writes?: Writes;
  readonly agentCpuPercent?: number;
  /** The longest of each step, longest first. */
  readonly blocks?: readonly Block[];
  /** Why a change of the configuration failed in the row "blocks". */
  readonly configRefusal?: string;
}

export interface HeavyResult extends Measured {
  readonly conditions: Conditions;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export interface TargetVerdict {
  readonly name: string;
  readonly measured: string;
  readonly stock?: string;
  readonly ratio?: string;
  readonly target: string;
  readonly isMet: boolean;
}

const factor = 1.5;
const allowanceMs = 10_000;
const longestBlockMs = 100;
const mostCpuPercent = 5;

export const inSeconds = (ms: number) => `${(ms / 1000).toFixed(1)} s`;

export function verdictsOf({ writes, operations, blocks, configRefusal, agentCpuPercent }: Measured): TargetVerdict[] {
  return [
    ...(writes === undefined ? [] : [judgeWrites(writes)]),
    ...operations.map(judgeOperation),
    ...(blocks?.slice(0, 1).map(judgeBlock) ?? []),
    ...(configRefusal === undefined ? [] : [{ name: "config", measured: "failed", target: "success", isMet: false }]),
    ...(agentCpuPercent === undefined ? [] : [judgeCpu(agentCpuPercent)]),
  ];
}

function judgeWrites({ seconds, longestCheckpointMs, failovers, lapses, clientErrors }: Writes): TargetVerdict {
  return {
    name: `${seconds} s of writes, with checkpoints of up to ${inSeconds(longestCheckpointMs)}`,
    measured: `${failovers} failovers, ${lapses} lapses, ${clientErrors.length} client errors`,
    target: "none",
    isMet: failovers + lapses + clientErrors.length === 0,
  };
}

function judgeOperation(result: OperationResult): TargetVerdict {
  const limitMs = factor * result.stockMs + allowanceMs;
  const common = { name: result.name, stock: inSeconds(result.stockMs), target: inSeconds(limitMs) };
  if (result.kind === "failed") return { ...common, measured: "failed", isMet: false };
  const ratio = `${(result.managedMs / result.stockMs).toFixed(2)} x`;
  return { ...common, measured: inSeconds(result.managedMs), ratio, isMet: result.managedMs <= limitMs };
}

function judgeBlock({ cpuMs, during }: Block): TargetVerdict {
  return {
    name: "the agent's longest block, in CPU time",
    measured: `${cpuMs} ms (${during})`,
    target: `${longestBlockMs} ms`,
    isMet: cpuMs < longestBlockMs,
  };
}

function judgeCpu(percent: number): TargetVerdict {
  const name = "the agent's share of a core";
  return { name, measured: `${percent} %`, target: `${mostCpuPercent} %`, isMet: percent < mostCpuPercent };
}

/** A table with a head row. */
export function rowsOf(verdicts: readonly TargetVerdict[]): string[][] {
  const rows = verdicts.map(({ name, measured, stock = "", ratio = "", target, isMet }) => [
    name,
    measured,
    stock,
    ratio,
    isMet ? target : `${target}, **missed**`,
  ]);
  return [["", "pg_replica", "PostgreSQL's tools", "ratio", "target"], ...rows];
}
