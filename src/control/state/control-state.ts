/** The replicated state. It is plain data, because snapshots store it as JSON. */

import type { LogIndex, Millis, NodeId } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import type { ClusterConfig } from "./config.js";
import type { Durability } from "./durability.js";
import { noDurability } from "./durability.js";
import type { ClusterStop, Generation } from "./generation.js";
import type { JoinToken, Member } from "./member.js";
import type { Operation, StepId } from "./operations/record.js";
import type { DrainOptions, RestartPermit, Scheduled } from "./planned.js";
import type { Loss, Phase, Promotion } from "./promotion.js";
import type { ArchiveRecord, SlotRecord } from "./retention.js";
import type { Demotion, Origin, StandbyCluster } from "./standby.js";

export interface HistoryEntry {
  readonly index: LogIndex;
  /** The proposer's wall-clock time, for display only. */
  readonly atMs: Millis;
  readonly kind: string;
  readonly token: Token | null;
  readonly node: string | null;
  /** A sentence for the operator. */
  readonly text: string;
  readonly loss?: Loss;
  readonly fact?: HistoryFact;
}

/** What decisions need to know of an entry, apart from its kind. */
export type HistoryFact =
  /** Why a switchover was canceled. */
  | { readonly kind: "drainTimeout" | "canceledByOperator" }
  /** A standby cluster was promoted, with all of the upstream's WAL or by force. */
  | { readonly kind: "plannedSwap" | "upstreamLoss" }
  | { readonly kind: "canceledRestart"; readonly node: string }
  /** The entry says whether and where the node keeps its diverged WAL. */
  | { readonly kind: "keptWal"; readonly node: string; readonly fromLsn: Lsn }
  /** A restore may be unable to pass some WAL. `problem` is the entry's text without its advice. */
  | { readonly kind: "archiveGap"; readonly problem: string; readonly damagedAfter?: Lsn };

/** Each feature adds its own field. */
export interface ControlState extends CoreState {
  /** By the name of a feature's field: the entry at which that field ends on this node. No snapshot has this. */
  readonly unapplied?: Readonly<Record<string, Unapplied>>;
}

/** See consensus/feature-entries.ts. */
export interface Unapplied {
  readonly index: number;
  readonly type: string;
  /** What the feature's code threw. */
  readonly cause: unknown;
}

export interface CoreState {
  readonly format: 1;
  /** A version of the peer protocol that every member speaks. It is absent or too low in an older cluster, so ask `protocolOf`. */
  readonly protocol?: number;
  readonly clusterId: string;
  /** This and `serverMajor` are those of the current generation. */
  readonly systemIdentifier: string;
  readonly serverMajor: number;
  /** Absent until the first restore or upgrade. */
  readonly generation?: Generation;
  readonly stop?: ClusterStop;
  /** D of the lease protocol; the committed value counts, not a node's setting. */
  readonly leaseMs: Millis;
  /** The index of the entry that set `leaseMs`. */
  readonly leaseSetAt: LogIndex;
  /**
   * The largest D that the holder of `lastGranted` may still be using, since it renews with the longer D until it
   * applies a shorter one. Grants wait for this value. It returns to `leaseMs` at the holder's `settleLease` or at the
   * next grant.
   */
  readonly leaseCeilingMs: Millis;
  readonly nextNodeId: NodeId;
  readonly members: readonly Member[];
  readonly phase: Phase;
  /** Token of the promotion in progress or in force; null only when empty. */
  readonly current: Token | null;
  readonly promotions: readonly Promotion[];
  readonly lastGranted: { readonly token: Token; readonly holder: NodeId } | null;
  /** The newest token that its holder has released. A grant need not wait for its lease to expire. */
  readonly released: { readonly token: Token; readonly shutdownLsn: Lsn | null } | null;
  /** A planned switchover in progress: the holder of `from` checkpoints, fences, stops and releases. */
  readonly handover: {
    readonly from: Token;
    readonly target: NodeId | null;
    readonly atIndex: LogIndex;
    readonly drain?: DrainOptions;
    readonly demotion?: Demotion;
    readonly step?: StepId;
  } | null;
  /** Present in a standby cluster. The phase is then steady, and `current` names no promotion. */
  readonly standby?: StandbyCluster;
  /** Present in a former standby cluster. */
  readonly origin?: Origin;
  /** Added to the Raft term in new tokens, so that they are newer than the markers of a former upstream. */
  readonly termOffset?: number;
  /** Only members of 0.9.0 read this. Their default lag limit is a size without it. */
  readonly limitsLagByTime?: boolean;
  readonly paused: boolean;
  /** A scheduled switchover from the promotion `from`. It is dropped when another node becomes writable. */
  readonly scheduled?: Scheduled;
  /** The newest permit, which is void unless its token is current. Absent until a primary first restarts in place. */
  readonly restartPermit?: RestartPermit;
  readonly durability: Durability;
  /** Members to remove once they have left the durability set. */
  readonly leaving: readonly NodeId[];
  /** IDs of the clusters that this one replaced through force-quorum. Their nodes must stop. */
  readonly superseded: readonly string[];
  /** Absent until the first one is created. */
  readonly joinTokens?: readonly JoinToken[];
  /** Absent until the cluster configuration is first changed. */
  readonly config?: ClusterConfig;
  /** Absent until a primary has a replication slot to carry. */
  readonly slots?: SlotRecord;
  /** Absent unless the primary has archive_mode = on. */
  readonly archive?: ArchiveRecord;
  /** The newest operations, oldest first. Absent until the first one starts. */
  readonly operations?: readonly Operation[];
  readonly history: readonly HistoryEntry[];
}

/** The token that the log entry at this place creates. */
export function tokenAt({ termOffset = 0 }: Pick<ControlState, "termOffset">, { term, index }: Token): Token {
  return { term: term + termOffset, index };
}

export function emptyControlState(): ControlState {
  return {
    format: 1,
    clusterId: "",
    systemIdentifier: "",
    serverMajor: 0,
    leaseMs: 3000,
    leaseSetAt: 0,
    leaseCeilingMs: 3000,
    nextNodeId: 1,
    members: [],
    phase: { kind: "empty" },
    current: null,
    promotions: [],
    lastGranted: null,
    released: null,
    handover: null,
    paused: false,
    durability: noDurability,
    leaving: [],
    superseded: [],
    history: [],
  };
}
