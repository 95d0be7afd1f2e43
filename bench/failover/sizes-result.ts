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

export interface Flatness {
  readonly ratio: number;
  /** Bare PostgreSQL's own ratio. */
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
  if (medians.length === 0) return null;
  const spread = (values: readonly number[]) => round(Math.max(...values) / Math.min(...values), 3);
  const [ratio, limit] = [spread(medians), spread(results.flatMap(({ barePromoteMs }) => barePromoteMs ?? []))];
  return { ratio, limit, held: ratio <= limit };
}
