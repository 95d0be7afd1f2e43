// What a run has seen, added up.
import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import type { AccidentName } from "./accident-plan.js";
import { Crashes } from "./crashes.js";
import { Verdicts } from "./doctor/verdicts.js";
import { FullCopies } from "./full-copies.js";
import type { FaultName } from "./plan.js";
import type { OutageName } from "./power-plan.js";
import type { StreamFaultName } from "./streams/plan.js";

type AnyFault = FaultName | AccidentName | OutageName | StreamFaultName;

/** Of a round. */
export interface Times {
  /** Longest without an acknowledgement. */
  readonly outageMs: number;
  /** From the last fault's end to the next acknowledgement. */
  readonly resumeMs: number;
  /** From there to full health. */
  readonly recoveryMs: number;
}

/** What the comparisons of --streams have found. */
export class StreamTotals {
  readonly errors: string[] = [];
  /** Why a receiver was given a new copy, or the archive a new base backup. */
  readonly resynchronizations: string[] = [];
  /** The number of rows in each stream's last comparison. */
  readonly rows: Record<string, number> = {};

  constructor(readonly excuse: (excuses: readonly Excuse[]) => void) {}

  get result() {
    const { errors, resynchronizations } = this;
    return {
      streamErrors: errors.length,
      streamErrorCauses: errors,
      resynchronizations: resynchronizations.length,
      resynchronizationCauses: resynchronizations,
      streamRows: this.rows,
    };
  }
}

export class Totals {
  rounds = 0;
  acknowledged = 0;
  indeterminate = 0;
  promotions = 0;
  configChanges = 0;
  schemaChanges = 0;
  proxiedCommits = 0;
  /** The reads of the real-time check. */
  orderedReads = 0;
  /** Its writes that were terminated, or given up by their client, while they waited. */
  terminatedCommits = 0;
  abandonedRequests = 0;
  backupJobs = 0;
  /** Rounds in which acknowledged transactions were gone, or refused ones were there. */
  lost = 0;
  /** Rounds in which two primaries acknowledged at once. */
  overlaps = 0;
  /** Rounds in which a client saw what can not be: half a transfer, a list in another order, something that is gone. */
  anomalies = 0;
  readonly faults: Partial<Record<AnyFault, number>> = {};
  /** How often a check has let something pass. */
  readonly excuses: Partial<Record<Excuse, number>> = {};
  readonly fullCopies = new FullCopies();
  readonly crashes = new Crashes();
  readonly streams = new StreamTotals((excuses) => this.excuse(excuses));
  readonly verdicts = new Verdicts();
  readonly #times: Times[] = [];

  count(what: "lost" | "overlaps" | "anomalies", error: unknown): never {
    this[what]++;
    throw error;
  }

  excuse(excuses: readonly Excuse[]): void {
    for (const excuse of excuses) this.excuses[excuse] = (this.excuses[excuse] ?? 0) + 1;
  }

  addFault(fault: AnyFault): void {
    this.faults[fault] = (this.faults[fault] ?? 0) + 1;
  }

  addTimes(times: Times): void {
    this.#times.push(times);
  }

  get result() {
    const { rounds, lost, overlaps, anomalies, acknowledged, indeterminate, promotions, faults } = this;
    const outages = this.#times.map(({ outageMs }) => outageMs);
    const resumes = this.#times.map(({ resumeMs }) => resumeMs);
    const recoveries = this.#times.map(({ recoveryMs }) => recoveryMs);
    return {
      rounds,
      lost,
      overlaps,
      anomalies,
      acknowledged,
      indeterminate,
      promotions,
      faults,
      excuses: this.excuses,
      configChanges: this.configChanges,
      schemaChanges: this.schemaChanges,
      proxiedCommits: this.proxiedCommits,
      orderedReads: this.orderedReads,
      terminatedCommits: this.terminatedCommits,
      abandonedRequests: this.abandonedRequests,
      crashes: this.crashes.found.length,
      crashCauses: this.crashes.found,
      fullCopies: this.fullCopies.found.length,
      fullCopyCauses: this.fullCopies.found,
      medianOutageMs: median(outages),
      longestOutageMs: longest(outages),
      medianResumeMs: median(resumes),
      longestResumeMs: longest(resumes),
      medianRecoveryMs: median(recoveries),
      longestRecoveryMs: longest(recoveries),
    };
  }
}

/** Of neighbours in time. */
export function longestGapMs(timesMs: readonly number[]): number {
  const sorted = [...timesMs].sort((a, b) => a - b);
  return sorted.reduce((gap, at, index) => Math.max(gap, at - (sorted[index - 1] ?? at)), 0);
}

function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return Math.round(sorted[Math.floor(sorted.length / 2)] ?? 0);
}

function longest(values: readonly number[]): number {
  return Math.round(Math.max(0, ...values));
}
