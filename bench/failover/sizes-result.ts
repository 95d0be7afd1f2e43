/** Compares failover times across cluster sizes. */

import type { Machine } from "../lib/machine.js";
import { round } from "../lib/statistics.js";
import type { FailoverResult } from "./result.js";

export interface Point {
  readonly nodes: number;
  readonly failoverTimeoutMs: number;
}

/** Of the product. */
const defaultTimeoutMs = 3000;

export const sizes: readonly Point[] = [3, 5, 7, 9].map((nodes) => ({ nodes, failoverTimeoutMs: defaultTimeoutMs }));

/** The limit for the ratio of the slowest size's median to the fastest size's, after a postmaster kill. */
const flatLimit = 1.2;

export interface Flatness {
  readonly ratio: number;
  readonly limit: number;
  readonly held: boolean;
}

/** The budgets in `points` assume whole CPUs and do not apply here. */
export interface MeasuredSizes {
  readonly points: readonly FailoverResult[];
  /** Another commit of pg_replica. */
  readonly baseline?: { readonly commit: string; readonly points: readonly FailoverResult[] } | undefined;
  /** Null when no postmaster was killed. */
  readonly flat: Flatness | null;
  /** The fraction of a CPU that each node had. */
  readonly share: number;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

/** Each node's CPU share at every size, chosen so that the largest cluster and the client fit on the machine. */
export function shareOfHost(processors: number): number {
  return Math.min(1, processors / (Math.max(...sizes.map(({ nodes }) => nodes)) + 1));
}

/** Null when no postmaster was killed. */
export function flatness(results: readonly FailoverResult[]): Flatness | null {
  const medians = results.flatMap(({ postmasterKilledMs }) => postmasterKilledMs ?? []);
  const ratio = Math.max(...medians) / Math.min(...medians);
  return medians.length === 0 ? null : { ratio: round(ratio, 3), limit: flatLimit, held: ratio <= flatLimit };
}
