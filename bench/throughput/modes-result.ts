/** What `bench/modes.sh` reports. */
import type { Machine } from "../lib/machine.js";

/** Each figure is a median over the pairs of runs. Rates are transactions per second. */
export interface ModesRow {
  readonly roundTripMs: number;
  readonly clients: number;
  readonly asyncRate: number;
  readonly quorumRate: number;
  readonly ratio: number;
}

export interface ModesResult {
  readonly pairs: number;
  readonly seconds: number;
  readonly scale: number;
  readonly rows: readonly ModesRow[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}
