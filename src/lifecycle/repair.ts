/**
 * Brings a node's data back onto the primary's history, as its agent has ordered. The rejoin can be killed at any point, and
 * resumes from the recorded phase:
 *
 *   recover   crash recovery runs in place
 *   move-out  PostgreSQL's own entries move to pg_replica/staging
 *   ready     the data is staged and unchanged
 *   rewind    pg_rewind runs on the shadow directory
 *   apply     the finished rewind is carried over to the staged data
 *   rebuild   the old data is being deleted or is gone
 *   move-in   a complete data directory moves back
 *
 * From `move-out` until the end of `move-in`, PGDATA has no PG_VERSION, so PostgreSQL refuses to start in it.
 */

import type { RejoinIntent } from "./order.js";
import {
  finished,
  isIntact,
  isRejoinPending,
  type Kept,
  type Lifecycle,
  type RejoinJournal,
  rejoinJournalOf,
  type UpdateLifecycle,
} from "./record.js";

/** Why the last operation has not succeeded. */
export type Setback =
  | { readonly kind: "cannot-rewind"; readonly why: string }
  | { readonly kind: "no-source"; readonly why: string; readonly error: unknown };

/** Each fact is read from the data directory when it is needed. */
export interface DataFacts {
  /** The newest timeline of which the node has WAL. Null unless its server was in recovery when it stopped. */
  readonly standbyTimeline: number | null;
  /** True if the result of a finished rewind is still there. */
  readonly hasRewindResult: boolean;
  /** True if an interrupted rewind has left what a second one needs. */
  readonly canRepeatRewind: boolean;
}

export type RepairStep =
  | { readonly type: "recover" | "move-out" | "rewind" | "apply" }
  | { readonly type: "move-in"; readonly journal: RejoinJournal }
  | { readonly type: "clone"; readonly why: string }
  | { readonly type: "keep"; readonly kept: Kept; readonly why: string }
  | { readonly type: "fail"; readonly error: unknown };

/**
 * The repair is never weaker than the order. Data that is given up stays as it is, and does not count as repaired.
 * Enforces invariant data-follows-wal.
 */
export function nextRepair(record: Lifecycle, data: DataFacts, setback: Setback | null): RepairStep {
  const { order } = record;
  const journal = rejoinJournalOf(record);
  if (journal?.phase === "move-in") return { type: "move-in", journal };
  const phase = journal?.phase ?? null;
  if (order === undefined) throw new Error(`a rejoin was interrupted in phase "${phase}", but its order is missing`);
  if (setback?.kind === "no-source") {
    // Let the server start with intact data, because an election may need its WAL position.
    return isIntact(record)
      ? { type: "keep", kept: "given-up", why: setback.why }
      : { type: "fail", error: setback.error };
  }
  if (phase === "apply" && data.hasRewindResult) return { type: "apply" };
  if (order.method === "rebuild") return { type: "clone", why: order.why };
  if (phase === "rebuild") return { type: "clone", why: "a re-clone was interrupted" };
  if (setback !== null) return { type: "clone", why: setback.why };
  if (phase === null && wasNeverPromoted(order, data)) return { type: "keep", kept: "unchanged", why: order.why };
  if (phase === null || phase === "recover") return { type: "recover" };
  if (phase === "move-out") return { type: "move-out" };
  if (phase === "ready" || (phase === "rewind" && data.canRepeatRewind)) return { type: "rewind" };
  return { type: "clone", why: "a rewind was interrupted and cannot be repeated" };
}

/** A promotion creates a segment of the new timeline before it writes any WAL. */
function wasNeverPromoted({ unpromotedOn }: RejoinIntent, data: DataFacts): boolean {
  return unpromotedOn !== undefined && (data.standbyTimeline ?? Number.POSITIVE_INFINITY) <= unpromotedOn;
}

/** The work beneath the steps. Each operation can be repeated after a kill. */
export interface RepairOperations {
  readonly data: DataFacts;
  /** Finds a source, enters `recover`, and brings the server to a clean shutdown. */
  recover(): Promise<Setback | null>;
  moveOut(): Promise<void>;
  /** Enters `rewind` before it changes anything. "unchanged" means that there was nothing to undo. */
  rewind(): Promise<Setback | "rewound" | "unchanged">;
  apply(): Promise<void>;
  /** Enters `rebuild` before it deletes anything. Null means that the clone is complete. */
  clone(why: string): Promise<Setback | null>;
  /** Removes what the rejoin has built, so that the node's own data can start. */
  keep(kept: Kept, why: string): Promise<void>;
  moveIn(journal: RejoinJournal): Promise<void>;
  /** Removes the files that only this rejoin has needed. */
  cleanUp(kept: Kept | undefined): Promise<void>;
}

/** One rejoin, and its view of the record. */
export class Repair {
  readonly #update: UpdateLifecycle;
  readonly #onPhase: ((phase: RejoinJournal["phase"]) => void) | undefined;
  #record: Lifecycle;

  constructor(record: Lifecycle, update: UpdateLifecycle, onPhase?: (phase: RejoinJournal["phase"]) => void) {
    this.#record = record;
    this.#update = update;
    this.#onPhase = onPhase;
  }

  get record(): Lifecycle {
    return this.#record;
  }

  /** Null until the rejoin has begun. */
  get journal(): RejoinJournal | null {
    return rejoinJournalOf(this.#record);
  }

  async update(change: (record: Lifecycle) => Lifecycle): Promise<void> {
    const { order } = this.#record;
    this.#record = await this.#update((record) => {
      // An agent that was still running may have withdrawn the order since this rejoin read it, or have given another.
      if (record.order !== undefined && JSON.stringify(record.order) !== JSON.stringify(order))
        throw new Error("the agent has ordered another rejoin meanwhile");
      return change({ ...record, ...(order && { order }) });
    });
  }

  async enter(
    phase: RejoinJournal["phase"],
    details: Partial<Pick<RejoinJournal, "from" | "recovered" | "kept">> = {},
  ): Promise<void> {
    const recovered = this.journal?.recovered ?? false;
    const journal = { format: 1, kind: "rejoin", phase, from: null, recovered, ...details } as const;
    await this.update((record) => ({ ...record, journal }));
    this.#onPhase?.(phase);
  }

  /** Resolves when the order has become an outcome. @throws if the node has neither usable data nor a source */
  async run(operations: RepairOperations): Promise<void> {
    let setback: Setback | null = null;
    while (isRejoinPending(this.#record))
      setback = await this.#take(nextRepair(this.#record, operations.data, setback), operations);
  }

  async #take(step: RepairStep, operations: RepairOperations): Promise<Setback | null> {
    switch (step.type) {
      case "recover": {
        const setback = await operations.recover();
        if (setback === null) await this.enter("move-out");
        return setback;
      }
      case "move-out":
        await operations.moveOut();
        await this.enter("ready");
        return null;
      case "rewind": {
        const result = await operations.rewind();
        if (typeof result !== "string") return result;
        if (result === "rewound") await this.enter("apply");
        else await this.#keep("unchanged", this.#record.order?.why ?? "", operations);
        return null;
      }
      case "apply":
        await operations.apply();
        await this.enter("move-in", { from: "staging" });
        return null;
      case "clone": {
        const setback = await operations.clone(step.why);
        if (setback === null) await this.enter("move-in", { from: "staging.new" });
        return setback;
      }
      case "keep":
        await this.#keep(step.kept, step.why, operations);
        return null;
      case "move-in":
        await operations.moveIn(step.journal);
        await this.#finish(step.journal.kept, operations);
        return null;
      case "fail":
        throw step.error;
    }
  }

  async #keep(kept: Kept, why: string, operations: RepairOperations): Promise<void> {
    await operations.keep(kept, why);
    await (this.journal === null ? this.#finish(kept, operations) : this.enter("move-in", { from: "staging", kept }));
  }

  async #finish(kept: Kept | undefined, operations: RepairOperations): Promise<void> {
    await operations.cleanUp(kept);
    await this.update((record) => finished(record, kept ?? "complete"));
  }
}
