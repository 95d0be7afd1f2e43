/** What clusters of several sizes and timeouts say together. */

import type { Machine } from "../lib/machine.js";
import { round } from "../lib/statistics.js";
import { type FailoverResult, isHeld } from "./result.js";

export interface Point {
  readonly nodes: number;
  readonly failoverTimeoutMs: number;
}

/** Of the product. */
const defaultTimeoutMs = 3000;

export const sizes: readonly Point[] = [3, 5, 7, 9].map((nodes) => ({ nodes, failoverTimeoutMs: defaultTimeoutMs }));

export const points: readonly Point[] = [
  ...sizes,
  ...[500, 1000].map((failoverTimeoutMs) => ({ nodes: 3, failoverTimeoutMs })),
];

/** More nodes may not make the end of a server last longer: the slowest size's median to the fastest one's. */
const flatLimit = 1.2;

export interface Flatness {
  readonly ratio: number;
  readonly limit: number;
  readonly held: boolean;
}

export interface SweepResult {
  readonly points: readonly FailoverResult[];
  /** Null when no postmaster was killed. */
  readonly flat: Flatness | null;
  readonly held: boolean;
}

export interface MeasuredSweep extends SweepResult {
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

/** With a share of a processor for each server. The floors of its points are meant for whole ones, and say nothing here. */
export interface MeasuredSizes extends Omit<MeasuredSweep, "held"> {
  readonly share: number;
}

/** Of a processor, whatever the size: there is as much for each node of the largest cluster, and for the client. */
export function shareOfHost(processors: number): number {
  return Math.min(1, processors / (Math.max(...sizes.map(({ nodes }) => nodes)) + 1));
}

export function bySize(results: readonly FailoverResult[]): readonly FailoverResult[] {
  return results.filter(({ failoverTimeoutMs }) => failoverTimeoutMs === defaultTimeoutMs);
}

export function byTimeout(results: readonly FailoverResult[]): readonly FailoverResult[] {
  const ofThree = results.filter(({ nodes }) => nodes === 3);
  return ofThree.sort((one, other) => one.failoverTimeoutMs - other.failoverTimeoutMs);
}

/** Null when no postmaster was killed. */
export function flatness(results: readonly FailoverResult[]): Flatness | null {
  const medians = bySize(results).flatMap(({ postmasterKilledMs }) => postmasterKilledMs ?? []);
  const ratio = Math.max(...medians) / Math.min(...medians);
  return medians.length === 0 ? null : { ratio: round(ratio, 3), limit: flatLimit, held: ratio <= flatLimit };
}

export function evaluateSweep(results: readonly FailoverResult[]): SweepResult {
  const flat = flatness(results);
  return { points: results, flat, held: (flat?.held ?? true) && results.every(isHeld) };
}
