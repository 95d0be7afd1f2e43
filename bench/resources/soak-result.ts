/** The results of `bench/resources/soak.ts` and `bench/resources/saturated.ts`. */
import type { Machine } from "../lib/machine.js";
import type { Bound, Trend } from "./soak-verdict.js";

/** The growth allowed in the second half of a phase. */
export const bounds = {
  agentRssMb: { part: 0.1, least: 0 },
  agentPrivateMb: { part: 0.1, least: 0 },
  agentDescriptors: { part: 0, least: 2 },
  workerRssMb: { part: 0.05, least: 0.5 },
  workerPrivateMb: { part: 0.05, least: 0.5 },
  workerDescriptors: { part: 0, least: 1 },
  stateKb: { part: 0.05, least: 64 },
  historyRows: { part: 0, least: 0 },
  agentCpuPercent: { part: 0.5, least: 2 },
  workerCpuPercent: { part: 0.5, least: 2 },
} satisfies Record<string, Bound>;
export type Measure = keyof typeof bounds;
export const measures = Object.keys(bounds) as Measure[];

export const phases = ["idle", "load"] as const;
export type Phase = (typeof phases)[number];

export interface Finding extends Trend {
  readonly phase: Phase;
  readonly node: string;
  readonly measure: Measure;
}

export interface SoakResult {
  readonly minutes: number;
  /** pgbench's transactions per second. */
  readonly rate: number;
  readonly primary: string;
  /**
   * How often pgbench lost its connection and was restarted. A suspended machine loses its lease, which has this
   * effect.
   */
  readonly interruptions: number;
  readonly flat: boolean;
  readonly findings: readonly Finding[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export interface SaturatedResult {
  readonly minutes: number;
  readonly failoverTimeoutMs: number;
  readonly clients: number;
  readonly failovers: number;
  /** The lowest remaining lease time in any sample. 0 means that the lease expired. */
  readonly leastLeaseMs: number;
  readonly tps: number;
  readonly held: boolean;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}
