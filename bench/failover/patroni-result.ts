/** What is compared with Patroni, and how that is set. */

import type { Machine } from "../lib/machine.js";
import type { Cause, Kind } from "./result.js";

/** Seconds, by the names that Patroni gives them. */
export interface PatroniTimes {
  readonly ttl: number;
  readonly loop_wait: number;
  readonly retry_timeout: number;
  /** So long a crashed primary may take to come back before another one is made. */
  readonly primary_start_timeout: number;
}

export const speeds: ReadonlyArray<{ readonly name: string; readonly times: PatroniTimes }> = [
  // The least that Patroni's manual allows for each.
  { name: "Patroni, fastest", times: { ttl: 20, loop_wait: 1, retry_timeout: 3, primary_start_timeout: 0 } },
  { name: "Patroni, defaults", times: { ttl: 30, loop_wait: 10, retry_timeout: 10, primary_start_timeout: 300 } },
];

export const comparedCauses = ["postmaster", "host", "switchover"] as const satisfies readonly Cause[];

/** One cluster of three nodes. */
export interface ManagerRun {
  readonly name: string;
  readonly settings: string;
  /** Milliseconds of each round. */
  readonly values: Readonly<Partial<Record<Kind, readonly number[]>>>;
}

export interface Comparison {
  readonly rounds: number;
  readonly patroni: string;
  readonly runs: readonly ManagerRun[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}
