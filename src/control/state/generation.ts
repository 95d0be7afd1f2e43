/**
 * The database generation, and the stop during which it changes (docs/internals/generations.md). A restore or an upgrade
 * replaces the database, while the cluster keeps its Raft group, members and history.
 */
import type { NodeId } from "../../raft/types.js";
import type { PlannedDrain } from "./operations/definition.js";
import type { StepId } from "./operations/record.js";

/** Present from an operation's stop until it commits a generation, fails or is canceled. No primary can begin meanwhile. */
export interface ClusterStop {
  readonly operation: number;
  readonly drain?: PlannedDrain;
  /** A standby stops only when it has replayed the primary's shutdown checkpoint. */
  readonly awaitsReplay: boolean;
  /** The primary is no longer waited for, and its lease is not renewed. */
  readonly isForced: boolean;
  /** The leader has waited for that lease to run out. */
  readonly hasLeaseEnded: boolean;
}

export interface Generation {
  /** Counts from 2, because the database that founded the cluster has no record. */
  readonly number: number;
  /** The token of its first primary. Data whose history has no token from this one on belongs to an earlier generation. */
  readonly token: { readonly term: number; readonly index: number };
  readonly operation: number;
  /** The nodes that had staged its data at the commit. */
  readonly holders: readonly NodeId[];
  /** The end of the shutdown checkpoint in that data. */
  readonly endLsn: string;
}

/** Describes staged data. */
export interface StagedData {
  readonly systemIdentifier: string;
  readonly serverMajor: number;
  /** Above every timeline that the cluster has had. */
  readonly timeline: number;
  /** Where that timeline begins. */
  readonly forkLsn: string;
  readonly endLsn: string;
  /** The logical slots that it still has. */
  readonly keptSlots: readonly string[];
}

export type GenerationCommand =
  | ({ readonly type: "stopCluster"; readonly step: StepId } & Pick<ClusterStop, "drain" | "awaitsReplay" | "isForced">)
  | { readonly type: "leaseEnded"; readonly operation: number }
  /** Also completes the step. */
  | ({
      readonly type: "commitGeneration";
      readonly step: StepId;
      /** The holder that becomes the primary. */
      readonly opener: NodeId;
      readonly holders: readonly NodeId[];
      readonly text: string;
    } & StagedData);
