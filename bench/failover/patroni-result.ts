/** The configurations and results of the comparison with Patroni. */

import type { Machine } from "../lib/machine.js";
import type { Cause, Kind } from "./result.js";

/** Timeouts in seconds, under Patroni's names. */
export interface PatroniTimes {
  readonly ttl: number;
  readonly loop_wait: number;
  readonly retry_timeout: number;
  /** How long a crashed primary may take to restart before a standby is promoted. */
  readonly primary_start_timeout: number;
}

export const defaultTimes: PatroniTimes = { ttl: 30, loop_wait: 10, retry_timeout: 10, primary_start_timeout: 300 };

export const speeds: ReadonlyArray<{ readonly name: string; readonly times: PatroniTimes }> = [
  // The minimum values that Patroni's manual allows.
  { name: "Patroni, fastest", times: { ttl: 20, loop_wait: 1, retry_timeout: 3, primary_start_timeout: 0 } },
  { name: "Patroni, defaults", times: defaultTimes },
];

export const comparedCauses = ["postmaster", "host", "switchover"] as const satisfies readonly Cause[];

/** One cluster of three nodes. */
export interface ManagerRun {
  readonly name: string;
  readonly settings: string;
  /** The duration of each round, in milliseconds. */
  readonly values: Readonly<Partial<Record<Kind, readonly number[]>>>;
}

export interface Comparison {
  readonly rounds: number;
  readonly patroni: string;
  readonly runs: readonly ManagerRun[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}
