/**
 * The control plane's types: Raft commands and state, other peer messages, and the views shown by SQL, the CLI and
 * HTTP. All are plain data, because they cross process or network boundaries as JSON.
 */

import type { LogIndex, Millis, NodeId, Term } from "../raft/types.js";
import type { Finding, Readiness } from "./api/findings.js";
import type { ClusterConfig, ConfigDocument } from "./config/document.js";
import type { ClusterStop, Generation, GenerationCommand } from "./generation/record.js";
import type { Operation, OperationCommand, StepId } from "./operations/record.js";
import type { ArchiveRecord, SlotRecord } from "./retention/record.js";
import type { RetentionView } from "./retention/view.js";
import type { Lsn } from "./values/lsn.js";

export type { Lsn };

/**
 * Fencing token: (Raft term, log index) of the committed `begin` entry that starts a promotion. Ordered
 * lexicographically, shown as "term.index".
 */
export interface Token {
  readonly term: Term;
  readonly index: LogIndex;
}

export interface Tags {
  /** Never promoted. */
  readonly nofailover: boolean;
  /** Breaks exact ties of (token, LSN) only; higher wins. Default 100; 0 implies `nofailover`. */
  readonly failoverPriority: number;
  readonly nosync: boolean;
  readonly noloadbalance: boolean;
  /** The value of pg_replica.site. This and the following fields are absent unless set, because 0.1.0 rejects them. */
  readonly site?: string;
  /** The node stays a Raft learner. Implies `nofailover`. */
  readonly novote?: boolean;
  /** The name of the standby to stream from. Implies `nosync`. */
  readonly replicatefrom?: string;
  /** Published by a standby with recovery_min_apply_delay, to explain its `nofailover`. Absent before 0.5.0. */
  readonly delayed?: boolean;
  /** The operator's own tags, without their prefix `tag_`. */
  readonly custom?: Readonly<Record<string, string>>;
}

/** A member of the cluster. `id` is the Raft id; voters and learners are told apart by the Raft configuration. */
export interface Member {
  readonly id: NodeId;
  /** The operator's stable name (pg_replica.node_id). */
  readonly name: string;
  /** Random id of the state directory; a wiped disk comes back with another one and gets a new Raft id. */
  readonly incarnation: string;
  /** host:port of the peer transport. */
  readonly address: string;
  /** libpq connection string by which the others reach this PostgreSQL server. */
  readonly dsn: string;
  /** host:port of the HTTP endpoint, or null when it is off. */
  readonly httpAddress: string | null;
  readonly kind: "data" | "witness";
  readonly tags: Tags;
  /** Present while the node is in maintenance, during which it is neither promoted nor waited for. */
  readonly maintenance?: Maintenance;
}

export interface Maintenance {
  /** The proposer's wall-clock time, for display only. */
  readonly sinceMs: Millis;
}

/** One promotion, kept for ever (bounded by compaction of ancestors that no member can still be on). */
export interface Promotion {
  readonly token: Token;
  /**
   * The token of the last marker in the promoted node's WAL, whose history it continues. Null for the first promotion.
   */
  readonly parent: Token | null;
  readonly holder: NodeId;
  /** Known once the marker is written (`marked`): the new timeline and the LSN at which it leaves the parent's history. */
  readonly timeline: number | null;
  readonly forkLsn: Lsn | null;
  /**
   * True if the node reported that it became writable. If absent, it still may have, provided that others had its
   * marker.
   */
  readonly hasOpened?: boolean;
  /** Present if an adopted database kept its timeline: the end of the WAL that it wrote before the adoption. */
  readonly adoptedAt?: Lsn;
  /** True if a node in the preferred site takes over once it has caught up. */
  readonly interim?: boolean;
  /** The WAL lost by the failover that ended this tenure; absent if the tenure continues or the loss is unknown. */
  readonly loss?: Loss;
  /** True if that failover upheld the quorum guarantee, so that no lost commit had been acknowledged. */
  readonly promised?: boolean;
}

/** WAL that a replaced primary had written and its successor's history does not have. */
export interface Loss {
  /** Null if unknown. */
  readonly bytes: number | null;
  /** The number of committed transactions lost, or null if they were not counted. */
  readonly transactions: number | null;
  /**
   * True if measured on the old primary or known to be zero. Otherwise it is a lower bound from its last known
   * position.
   */
  readonly exact: boolean;
}

/** The state of the failover machine (see the table in docs/internals/protocol.md). */
export type Phase =
  | { readonly kind: "empty" }
  | { readonly kind: "steady" }
  | {
      readonly kind: "recruit";
      /** The token that is being replaced; null at bootstrap. */
      readonly from: Token | null;
      readonly reason: FailoverReason;
      /** The operator's choice, or null for the most advanced node. */
      readonly target: NodeId | null;
      /** Switchover: the shutdown checkpoint's end. Nodes wait (with a deadline) to replay it before they pledge. */
      readonly waitLsn: Lsn | null;
      readonly allowDataLoss: boolean;
    }
  | { readonly kind: "promoted"; readonly holder: NodeId }
  | { readonly kind: "granted"; readonly holder: NodeId };

export type FailoverReason =
  | "bootstrap"
  | "lease-expired"
  | "released"
  | "switchover"
  | "operator"
  | "open-timeout"
  | "not-renewed";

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
}

/** A set of data nodes that includes the primary, and the number of standbys that must flush a commit. */
export interface SyncSet {
  /** Raft ids in ascending order: a wiped disk is another member. */
  readonly members: readonly NodeId[];
  /** k. Zero only for a set of one. */
  readonly acks: number;
}

/** A primary's list of synchronous standbys, `ANY acks (members)`. It excludes the primary. */
export interface SyncList {
  readonly members: readonly NodeId[];
  /** Zero means that there is no list. */
  readonly acks: number;
}

/**
 * Defines what an election must read in quorum mode so that no acknowledged commit is lost: N - k positions of
 * `members`. During a change, (members, acks) is the union of the old and new sets with the smaller k, and `target` is
 * the new set.
 */
export interface Durability {
  /** What the operator asked for. */
  readonly mode: "async" | "quorum";
  /** Grows with every change of this record; the steps of a set change are conditional on it. */
  readonly version: number;
  /** Empty until a set is committed. Elections follow the rules of asynchronous mode until then. */
  readonly members: readonly NodeId[];
  readonly acks: number;
  readonly target: SyncSet | null;
  /** The token and position since which the guarantee has held continuously, or null if it is not in force. */
  readonly inForce: { readonly token: Token; readonly lsn: Lsn } | null;
}

/** How one switchover treats running transactions. */
export interface DrainOptions {
  /** Null uses the primary's `pg_replica.drain_timeout`. */
  readonly timeoutMs: Millis | null;
  /** Continue if the drain times out or `pre_switchover` fails. */
  readonly force: boolean;
}

/** What a primary is doing to prepare a switchover. */
export interface SwitchoverProgress {
  readonly text: string;
  /** True once poolers should pause. */
  readonly draining: boolean;
}

export interface Scheduled {
  readonly from: Token;
  readonly target: NodeId | null;
  /** By the wall clock of the Raft leader at that time. */
  readonly dueMs: Millis;
  /** `dueMs` as text. */
  readonly due: string;
  readonly drain?: DrainOptions;
}

export interface JoinToken {
  /** SHA-256 of the token's secret. */
  readonly hash: string;
  /** Compared with the wall clock of the node that a joining machine contacts. */
  readonly expiresMs: Millis;
  /** How many machines may claim the token. */
  readonly uses: number;
  /** Identifies the cluster secret and CA under which the token was created. */
  readonly seal?: string;
  readonly revoked: boolean;
  /** `machine` is the hash of a secret that only the claimant has. */
  readonly claims: ReadonlyArray<{ readonly machine: string; readonly node: string }>;
}

/** Allows one start outside recovery from the shutdown checkpoint that ends at `shutdownLsn`. */
export interface RestartPermit {
  readonly token: Token;
  readonly shutdownLsn: Lsn;
  /** The random ID of the process that used the permit; null while it is unused. */
  readonly claim: string | null;
}

export interface RestartRequest {
  /** Allows restarting the primary although another node could take over. */
  readonly inPlace?: boolean;
  /** How long the leader waits for a restarting primary before it fails over. */
  readonly timeoutMs?: Millis;
  /** Restart only if a parameter change requires it. */
  readonly pendingOnly?: boolean;
  /** Restart only if the node has this role. */
  readonly role?: "primary" | "replica";
  /** Restart only if the running PostgreSQL version is older than this. */
  readonly olderThan?: string;
}

export interface ScheduledRestart extends RestartRequest {
  /** By the node's own wall clock. */
  readonly dueMs: Millis;
}

/** What a standby cluster follows. It has a connection string, a restore command, or both. */
export interface Upstream {
  /** May list several hosts. Never contains a password. */
  readonly dsn: string | null;
  /** The physical slot that retains WAL for this cluster on the upstream. */
  readonly slot: string;
  /** May contain secrets, so it is never shown. */
  readonly restoreCommand: string | null;
}

/** Where the last primary of a demoted cluster shut down, and the one cluster that may continue from there. */
export interface HandedOver {
  readonly to: string;
  /** The slot that the successor creates before its promotion, to retain WAL for this cluster. */
  readonly slot: string;
  readonly token: Token;
  readonly timeline: number;
  readonly lsn: Lsn;
  /** The successor's token when the demotion was requested. The successor's next promotion spends the handover. */
  readonly successorToken?: Token;
}

/** The role goes to the cluster with the ID `successor`, and this one then follows `upstream`. */
export interface Demotion extends Pick<HandedOver, "successorToken"> {
  readonly upstream: Upstream;
  readonly successor: string;
}

export interface StandbyCluster {
  readonly upstream: Upstream;
  /** The token of the entry that set `upstream`. */
  readonly since: Token;
  /** The token with which this became a standby cluster, if that is older than `since`. */
  readonly began?: Token;
  /** The node that follows the upstream. The others follow it. */
  readonly leader: NodeId | null;
  /** The highest timeline on which this upstream has been followed. */
  readonly timeline?: number;
  /** The cluster that has been followed at this upstream. */
  readonly followed?: UpstreamIdentity;
  readonly handedOver?: HandedOver;
}

/** What a cluster's failovers leave unchanged. Releases before 0.5.0 report no generation. */
export interface UpstreamIdentity {
  readonly clusterId: string;
  readonly generation?: number;
}

/** The promotion that ended the cluster's time as a standby cluster, and the chosen node's position. */
export interface Origin {
  readonly token: Token;
  readonly timeline: number;
  readonly lsn: Lsn;
  /** True if that position is the end of the upstream's WAL, none of which may be lost. */
  readonly planned: boolean;
}

/** Each feature adds its own field. */
export interface ControlState extends CoreState {}

export interface CoreState {
  readonly format: 1;
  /** The newest peer protocol that an applied command has needed, and so every member speaks. Absent while it is 1. */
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
  /** True if the default lag limit is an age. Absent in a cluster created before 0.5.0, where it is a size. */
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

/** A node's response to a recruit, sent after its pledge is durable. */
export type Report =
  | {
      readonly kind: "position";
      /** Token of the last marker replayed; null on a node that has never replayed one. */
      readonly token: Token | null;
      readonly lsn: Lsn;
      readonly timeline: number;
      /** True if the WAL receiver has connected to the last available primary since the server started. */
      readonly followedSinceStart: boolean;
      /** The newest position of the primary that this node has heard of, for the lag limit. */
      readonly lastPrimaryLsn: Lsn | null;
      /** This node was primary under the replaced token and still has everything it acknowledged. */
      readonly wasHolder: boolean;
      /** This node may have confirmed WAL up to here, but it is damaged after `lsn`. Absent before 0.5.0. */
      readonly damagedUpTo?: Lsn;
    }
  /**
   * A rejoin has begun to destroy local WAL, and the data is not yet consistent past the source's marker. This state is
   * stored before the first destructive step. Such a node never counts as a position.
   */
  | { readonly kind: "rejoining" }
  | { readonly kind: "unable"; readonly why: string };

/** Commands in the Raft log (JSON in a data entry). Each is a compare-and-set at apply. */
export type Command = { readonly atMs: Millis; readonly by: string } & CommandBody;

export type CommandBody = Entries[keyof Entries];

/** Each feature adds its own. */
export interface Entries {
  readonly core: CoreEntry;
}

export type CoreEntry =
  | OperationCommand
  | GenerationCommand
  | {
      readonly type: "bootstrap";
      readonly clusterId: string;
      readonly systemIdentifier: string;
      readonly serverMajor: number;
      readonly leaseMs: Millis;
      readonly member: Omit<Member, "id">;
      /** See `ControlState.limitsLagByTime`. */
      readonly limitsLagByTime?: boolean;
      /** Founds a standby cluster. */
      readonly upstream?: Upstream;
    }
  | {
      readonly type: "addMember";
      /** Null for a witness, which has no server. */
      readonly systemIdentifier: string | null;
      /** The server's major version; null or absent for a witness. */
      readonly serverMajor?: number | null;
      readonly member: Omit<Member, "id">;
    }
  | { readonly type: "updateMember"; readonly member: Member }
  /** With `keepsCredentials`, a rotation becomes due. */
  | { readonly type: "removeMember"; readonly id: NodeId; readonly keepsCredentials?: boolean }
  | {
      readonly type: "createJoinToken";
      readonly hash: string;
      readonly expiresMs: Millis;
      readonly uses: number;
      readonly seal?: string;
    }
  | { readonly type: "claimJoinToken"; readonly hash: string; readonly machine: string; readonly node: string }
  | { readonly type: "revokeJoinToken"; readonly hash: string }
  | {
      readonly type: "begin";
      readonly from: Token | null;
      readonly reason: FailoverReason;
      readonly target: NodeId | null;
      readonly waitLsn: Lsn | null;
      readonly allowDataLoss: boolean;
      readonly text: string;
    }
  | {
      readonly type: "promote";
      /** Begins a change to this synchronous set, as `beginSetChange` does. */
      readonly set?: SyncSet;
      /** See `Promotion.interim`. */
      readonly interim?: boolean;
      readonly token: Token;
      readonly node: NodeId;
      /** Token of the chosen node's position. */
      readonly parent: Token | null;
      readonly lsn: Lsn;
      /** The node is an adopted database that started outside recovery at `lsn`. */
      readonly adopted?: boolean;
      /** The loss from the tenure that this promotion ends; absent if there was no primary. */
      readonly loss?: Loss;
      readonly text: string;
    }
  | { readonly type: "grant"; readonly token: Token }
  /**
   * The promoted node has written its marker. Its switch point is known, and others may follow it before it is
   * writable.
   */
  | { readonly type: "marked"; readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }
  | { readonly type: "opened"; readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }
  | { readonly type: "release"; readonly token: Token; readonly shutdownLsn: Lsn | null; readonly text: string }
  /**
   * A replaced primary has returned and replayed all its WAL, and reports the part that is not in the cluster's
   * history.
   */
  | {
      readonly type: "loss";
      /** The promotion at which the histories diverge. */
      readonly token: Token;
      /** The tenure of `node` that ended there. */
      readonly lost: Token;
      readonly node: NodeId;
      readonly fromLsn: Lsn;
      readonly endLsn: Lsn;
      /** The number of committed transactions lost, or null if they could not be counted. */
      readonly transactions: number | null;
    }
  | {
      readonly type: "handover";
      readonly from: Token;
      readonly target: NodeId | null;
      /** The reason for an automatic switchover; absent if an operator requested it. */
      readonly why?: string;
      readonly drain?: DrainOptions;
      /** The step of an operation that requests it. */
      readonly step?: StepId;
    }
  | {
      readonly type: "demoteCluster";
      readonly from: Token;
      readonly upstream: Upstream;
      readonly successor: string;
      readonly successorToken?: Token;
      readonly drain?: DrainOptions;
    }
  | {
      readonly type: "setUpstream";
      readonly from: Token;
      readonly upstream: Upstream;
      readonly discardsHistory: boolean;
      /** See `StandbyCluster.began`. */
      readonly began?: Token;
      readonly text: string;
    }
  | {
      readonly type: "upstreamTimeline";
      readonly since: Token;
      readonly timeline: number;
      readonly followed?: UpstreamIdentity;
    }
  | { readonly type: "standbyLeader"; readonly from: Token; readonly node: NodeId; readonly text: string }
  | {
      readonly type: "promoteCluster";
      readonly from: Token;
      readonly node: NodeId;
      /** The upstream's last marker in the node's data. */
      readonly marker: Token | null;
      readonly timeline: number;
      readonly lsn: Lsn;
      readonly planned: boolean;
      readonly text: string;
    }
  | { readonly type: "cancelHandover"; readonly from: Token; readonly text: string }
  | {
      readonly type: "schedule";
      readonly from: Token;
      readonly target: NodeId | null;
      readonly dueMs: Millis;
      readonly due: string;
      readonly drain?: DrainOptions;
    }
  | { readonly type: "unschedule" }
  | { readonly type: "permitRestart"; readonly token: Token; readonly shutdownLsn: Lsn }
  | { readonly type: "claimRestart"; readonly token: Token; readonly shutdownLsn: Lsn; readonly claim: string }
  /** From the holder of `token`. A non-empty `text` is added to the history. */
  | { readonly type: "recordSlots"; readonly token: Token; readonly record: SlotRecord; readonly text: string }
  | { readonly type: "recordArchive"; readonly token: Token; readonly record: ArchiveRecord | null }
  /** Adds a line to the history and changes nothing else. */
  | { readonly type: "notice"; readonly text: string }
  /** The scheduled switchover is due. `missed` means that it is too late to start. */
  | { readonly type: "startScheduled"; readonly from: Token; readonly missed: boolean }
  | { readonly type: "pause"; readonly paused: boolean }
  | { readonly type: "maintenance"; readonly id: NodeId; readonly on: boolean }
  /** Replaces the cluster configuration if it is still at version `base`. */
  | { readonly type: "configure"; readonly base: number; readonly document: ConfigDocument; readonly summary: string }
  | { readonly type: "settings"; readonly leaseMs: Millis }
  /** The holder of `token` confirms that its lease is, and will stay, within the duration set by entry `setAt`. */
  | { readonly type: "settleLease"; readonly token: Token; readonly setAt: LogIndex }
  /** An operator changes the options of a recruit in progress. */
  | {
      readonly type: "amendRecruit";
      readonly token: Token;
      readonly target: NodeId | null;
      readonly allowDataLoss: boolean;
      readonly text: string;
    }
  /**
   * `async` ends the guarantee at once, before any list is relaxed. `quorum` takes effect only at `settleSetChange`.
   */
  | { readonly type: "durabilityMode"; readonly mode: Durability["mode"] }
  /**
   * Step 1 of a set change: elections now use the union and the smaller k. It is valid while a primary is granted or
   * writable. A change in progress is redirected to the new target.
   */
  | {
      readonly type: "beginSetChange";
      readonly token: Token;
      readonly version: number;
      readonly members: readonly NodeId[];
      readonly acks: number;
      /** The set has standbys whose tags exclude them, because no others can satisfy a quorum rule. */
      readonly despiteTags?: boolean;
      readonly text: string;
    }
  /**
   * Step 3, by the primary: the target's list is in force everywhere in its server, and a record that was written after
   * that, at `lsn`, is flushed by k of the target.
   */
  | { readonly type: "settleSetChange"; readonly token: Token; readonly version: number; readonly lsn: Lsn };

export type Outcome =
  | { readonly ok: true; readonly nodeId?: NodeId; readonly token?: Token }
  | { readonly ok: false; readonly code: string; readonly message: string };

/**
 * Maps each collation library in use ("libc", "ICU") to its version on this node. Empty if unknown or only C is used.
 */
export type CollationVersions = Readonly<Record<string, string>>;

/** A replication slot that pg_replica does not manage, and that stays on its server when the primary changes. */
export interface ForeignSlot {
  readonly name: string;
  readonly kind: "physical" | "logical";
  /** True if the slot is inactive and retains WAL. */
  readonly isIdle: boolean;
}

/** A position that a standby has reported. */
export interface Reached {
  /** The token of the last marker that the standby had replayed. */
  readonly token: Token;
  readonly timeline: number;
  readonly lsn: Lsn;
}

/** Why the holder of `token` cannot open yet, when promoting another node would not help. */
export interface PromotionWait {
  readonly token: Token;
  /** The cause and, if an operator has to act, the remedy. */
  readonly reason: string;
}

/** WAL that the agent of the last primary hands to standbys. */
export interface WalOffer {
  readonly token: Token;
  readonly timeline: number;
  /** The end of the last complete record. */
  readonly endLsn: Lsn;
  /** True if it was read when no backend could run again. */
  readonly isFinal?: true;
}

/** A data node's progress with the cluster configuration. */
export interface ConfigStatus {
  /** The last version that its agent has applied. */
  readonly version: number;
  /** Present if the server did not start with the configuration and fell back to earlier settings. */
  readonly failed?: boolean;
}

/** The status that each node sends to its peers several times per lease. */
export interface Gossip {
  readonly id: NodeId;
  readonly name: string;
  /** The sender's wall-clock time, for display only. */
  readonly atMs: Millis;
  readonly agentVersion: string;
  readonly role: "primary" | "standby" | "promoting" | "stopped";
  readonly state: ServerState;
  readonly timeline: number | null;
  readonly receiveLsn: Lsn | null;
  readonly replayLsn: Lsn | null;
  /** Primary: current write position. */
  readonly writeLsn: Lsn | null;
  /** From a primary: where its last commit ends, which may be past `writeLsn`. Absent before 0.5.0. */
  readonly commitLsn?: Lsn;
  /** The start of the oldest WAL that this server retains. */
  readonly oldestLsn?: Lsn | null;
  /** Token of the last marker replayed or written. */
  readonly token: Token | null;
  readonly upstream: string | null;
  /** From a standby leader: the last known position of the upstream. */
  readonly upstreamLsn?: Lsn;
  /** Present if the upstream has not confirmed that position at the last attempt. */
  readonly upstreamLost?: true;
  /** Present while this standby's restore_command is in effect. Absent before 0.4.0. */
  readonly readsArchive?: true;
  /** In a standby cluster: this node's WAL conflicts with the standby leader's. */
  readonly diverged?: true;
  readonly pendingRestart: boolean;
  /** The names of the settings that need a restart. */
  readonly pendingSettings?: readonly string[];
  /** True if replay is paused until a restart, because the primary has a higher max_connections or similar limit. */
  readonly mustRestart?: boolean;
  /** True once the server, or a witness, has been told to stop. */
  readonly stopping?: boolean;
  /** From a primary that is restarting in place: how much longer the leader should wait for it. */
  readonly restartWaitMs?: Millis;
  readonly scheduledRestart?: ScheduledRestart;
  readonly applied: LogIndex;
  readonly lease: { readonly token: Token; readonly remainingMs: Millis } | null;
  /**
   * From this promotion's primary, it means that the server has exited, at `writeLsn` if known. From a standby, it
   * means that all WAL from that server is replayed and no more will arrive.
   */
  readonly endOf?: Token | null;
  /** How long an election waits for this node's server if only it may have some commits. Absent before 0.4.0. */
  readonly crashWaitMs?: Millis;
  /** From the last primary while it has no lease: no commit that it acknowledged under `token` ends after `lsn`. */
  readonly lastCommit?: { readonly token: Token; readonly lsn: Lsn };
  /** Sent with `lastCommit` if the peers are authenticated. Absent before 0.5.0. */
  readonly walOffer?: WalOffer;
  /** From the last primary: the standbys that alone may have a change that it has streamed. Absent if unknown. */
  readonly reliedOn?: readonly NodeId[];
  /** True if this primary has logical slots that its standbys should synchronize (PostgreSQL 17). */
  readonly failoverSlots?: boolean;
  readonly foreignSlots?: readonly ForeignSlot[];
  /** This node's `pg_replica.synchronous`; absent if not reported. */
  readonly synchronous?: Durability["mode"];
  /** The Raft leader's description of what the cluster is waiting for, or an empty string. */
  readonly waitingFor?: string;
  /** Sent by a lease holder that is running `pre_promote` or needs a repair. Version 0.1.0 ignores it. */
  readonly promotionWait?: PromotionWait;
  readonly switchover?: SwitchoverProgress;
  /** `Generation.token`, as applied on this node. */
  readonly generation?: Token;
  /** From a held agent: why the server is kept down. */
  readonly held?: string;
  /** From a held agent: the operation for which this node may have staged data. */
  readonly stagedFor?: number;
  /** What a task of an operation is doing on this node. */
  readonly task?: string;
  /** Absent if not reported. */
  readonly collations?: CollationVersions;
  /** Absent before the first check, and from 0.1.0 agents. */
  readonly readiness?: Readiness;
  /** `digest` changes with the node's parameters and rules. Absent without a server, and from 0.1.0 agents. */
  readonly config?: ConfigStatus & { readonly digest: string };
  /** Free space on the WAL volume beyond this node's reserve; absent or null if not reported. */
  readonly walRoomBytes?: number | null;
  /** Set by a primary whose server does not answer its probes. The other nodes then test their storage. */
  readonly unresponsive?: boolean;
  /** True if that test has just succeeded. Undefined without a running server, and from 0.1.0 agents. */
  readonly storageVerified?: boolean;
  /** The volumes that are absent or outdated on this node: tablespace OIDs, "data" and "pg_wal". */
  readonly missingVolumes?: readonly string[];
  /** Whether automatic failover is paused as of `applied`. Undefined from 0.1.0 agents. */
  readonly paused?: boolean;
  /** The members whose gossip has not arrived for a lease. Absent before 0.4.0. */
  readonly unheard?: readonly NodeId[];
  /**
   * From a standby that has had no WAL from the primary of `token` for `pg_replica.unresponsive_timeout`: the members
   * whose servers it has connected to since.
   */
  readonly stalled?: { readonly token: Token; readonly reaches: readonly NodeId[] };
  /** The progress of a rewind or copy; absent if there is none or it is unknown. */
  readonly rejoinPercent?: number;
  /** The recipient's last position as known to the sender. It is sent to a member that has just connected. */
  readonly youReached?: Reached;
}

export type ServerState =
  | "starting"
  | "running"
  | "streaming"
  | "catching up"
  | "in recovery"
  | "promoting"
  | "stopping"
  | "stopped"
  | "rejoining"
  | "cloning"
  /** This node is no longer a member. Its server remains a standby without an upstream. */
  | "removed"
  | "unreachable";

/** One node's view of itself and the cluster, from which SQL, CLI, HTTP and metrics output is built. */
export interface NodeView {
  readonly clusterId: string | null;
  /** From the cluster configuration. */
  readonly clusterName?: string;
  readonly configVersion?: number;
  readonly systemIdentifier: string | null;
  /** Present after a restore or an upgrade. */
  readonly generation?: { readonly number: number; readonly serverMajor: number };
  /** True while an operation has stopped the cluster. */
  readonly isStopped?: true;
  readonly self: {
    readonly id: NodeId;
    readonly name: string;
    readonly role: Gossip["role"];
    readonly state: ServerState;
    readonly raftRole: string;
    readonly term: Term;
    readonly timeline: number | null;
    readonly receiveLsn: Lsn | null;
    readonly replayLsn: Lsn | null;
    readonly flushLsn: Lsn | null;
    readonly lagBytes: number | null;
    readonly lagSeconds: number | null;
    /** The commit time of the last transaction that this standby has replayed since its start. */
    readonly replayedCommitAtMs?: Millis;
    /** The wall-clock time at which this agent last knew a Raft leader; absent if it never has. */
    readonly leaderSeenAtMs?: Millis;
    readonly serverVersion: string | null;
    readonly serverVersionNum: number | null;
    readonly postmasterStartTime: string | null;
    /** Present if a rewind or copy was given up just before this start of the server. */
    readonly rejoinGivenUp?: boolean;
    readonly pendingRestart: boolean;
    readonly replayPaused: boolean;
    /** recovery_min_apply_delay; absent unless this is a delayed standby. */
    readonly replayDelayMs?: Millis;
    /** True if this standby may hold rows that the cluster has lost. */
    readonly diverged?: boolean;
    /** True if the data is of an earlier generation, or a standby has just started and cannot tell yet. */
    readonly mayBeOutdated?: true;
    /** True if this node lacks a volume that another node may have. */
    readonly incomplete?: true;
    /** True if this node holds a live lease and ordinary clients may write. */
    readonly writable: boolean;
    readonly leaseRemainingMs: Millis | null;
    readonly token: Token | null;
    readonly tags: Tags;
    /** The limits on a failover's loss that this node applies, in bytes and by age; -1 for no limit. */
    readonly maximumLagOnFailover: number;
    readonly maximumLagTimeMs?: Millis;
    /** Milliseconds since the agent's loop last completed. */
    readonly loopAgeMs: Millis;
    /** The longest stall of the agent's event loop in the last few seconds. */
    readonly loopLagMs: Millis;
    /** The health problem that stops the holder from renewing its lease; null if it is healthy or not the holder. */
    readonly unfit: string | null;
    /** Free space on the volume that holds pg_wal, or null if unknown. */
    readonly walFreeBytes: number | null;
    /** The expiry of `pg_replica.tls_cert_file` in milliseconds since 1970, or null without a certificate. */
    readonly certificateEndMs: Millis | null;
  };
  readonly leader: string | null;
  readonly primary: string | null;
  /** Present in a standby cluster. */
  readonly standbyCluster?: {
    readonly leader: string | null;
    /** The upstream's servers as host:port. Empty if the cluster only reads an archive. */
    readonly hosts: readonly string[];
    readonly slot: string | null;
    readonly readsArchive: boolean;
    readonly handedOver: HandedOver | null;
    /** True if this node would begin quorum mode as the primary. Absent before 0.5.0. */
    readonly wantsQuorum?: boolean;
  };
  readonly token: Token | null;
  readonly phase: Phase["kind"];
  /** `quorum` only while the guarantee is in force, regardless of the requested mode. */
  readonly synchronous: "async" | "quorum";
  /** The synchronous set that an election would count with; absent in asynchronous mode. */
  readonly syncSet?: SyncSet;
  readonly policies?: Pick<ConfigDocument, "sites" | "quorum">;
  readonly paused: boolean;
  /** The scheduled switchover, if any. */
  readonly scheduled: { readonly atMs: Millis; readonly from: string; readonly to: string | null } | null;
  /** What the leader is waiting for, such as a writable primary; null if nothing, or if no leader is known. */
  readonly waitingFor: string | null;
  /** The step at which a live primary is preparing a switchover. */
  readonly switchover?: string;
  /** As in `ControlState`. */
  readonly operations?: readonly Operation[];
  /** The time since the active operation's record last changed, by this node's wall clock. */
  readonly operationIdleMs?: Millis;
  /** Absent until a primary has recorded a slot or its archiver's progress. */
  readonly retention?: RetentionView;
  /** False when no quorum has confirmed this node's knowledge within a lease. */
  readonly quorum: boolean;
  /** True if this node's log has held an uncommitted entry for more than a lease. */
  readonly commitStalled?: true;
  readonly leaseMs: Millis;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly members: readonly MemberView[];
  readonly history: readonly HistoryEntry[];
  /** The timeline switch points of current and past promotions. */
  readonly forks: ReadonlyArray<{ readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }>;
  readonly version: string;
}

export interface MemberView {
  readonly id: NodeId;
  readonly name: string;
  readonly host: string;
  readonly port: number;
  readonly dsn: string;
  readonly apiUrl: string | null;
  readonly role: "primary" | "standby" | "promoting" | "witness" | "stopped";
  readonly raftRole: "leader" | "voter" | "learner" | "none";
  readonly state: ServerState;
  readonly timeline: number | null;
  /** The primary's written position, a standby's replayed one. */
  readonly lsn: Lsn | null;
  /** The position that a standby has flushed to disk. */
  readonly receiveLsn: Lsn | null;
  readonly lagBytes: number | null;
  /** Of `receiveLsn`. */
  readonly receiveLagBytes: number | null;
  /** The receive lag without short bursts (`peers/lasting-lag.ts`); absent unless the member is streaming. */
  readonly lastingLagBytes?: number;
  readonly syncState: "async" | "sync" | "quorum" | null;
  readonly tags: Tags;
  readonly maintenance?: Maintenance;
  /** Milliseconds since this node was last seen: 0 for the responding node, and null if never. */
  readonly lastSeenMs: Millis | null;
  /** As in `Gossip`. */
  readonly unheard?: readonly NodeId[];
  /** Why the responding node's last connection to this unreachable member's agent failed. */
  readonly connectionFailure?: string;
  readonly pendingRestart: boolean;
  /** The names of the settings that need a restart; empty if not reported. */
  readonly pendingSettings: readonly string[];
  readonly scheduledRestart?: ScheduledRestart;
  /** Absent if there are none or they are not reported. */
  readonly foreignSlots?: readonly ForeignSlot[];
  /** Absent if it is unreachable or has no server. */
  readonly config?: ConfigStatus;
  /** Results of the member's own readiness checks; absent if it is unreachable or has reported none. */
  readonly findings?: readonly Finding[];
  /** Problems found by comparing the member with the others. */
  readonly mismatches?: readonly Finding[];
  /** Both of the above as text that follows the member's name; null if there is no known problem. */
  readonly problem: string | null;
  /** The agent's version, or null if it has not been seen. */
  readonly version: string | null;
  /** The node that this member reports streaming from, or null. */
  readonly upstream: string | null;
  /** As in `Gossip`. */
  readonly readsArchive?: true;
  /** As in `Gossip`. */
  readonly rejoinPercent?: number;
  readonly task?: string;
  readonly held?: string;
  /** The lease time left, extrapolated from the member's last report; null if it holds no lease. */
  readonly leaseRemainingMs: Millis | null;
}

/** Settings of one node, as the supervisor hands them over (names follow the GUCs). */
export interface AgentConfig {
  /** Defaults to a data node. A witness has no server, so its `server` fields are empty. */
  readonly kind?: Member["kind"];
  /** Set for a vote-only agent, which runs while the server is being rewound or copied, fails to start, or is held. */
  readonly standsInFor?: "rejoin" | "start" | "hold";
  readonly nodeId: string;
  readonly peers: ReadonlyArray<{ readonly name: string; readonly host: string; readonly port: number }>;
  readonly raftPort: number;
  readonly listenAddresses: string;
  readonly httpPort: number;
  readonly bootstrap: boolean;
  readonly synchronous: "async" | "quorum";
  readonly failoverTimeoutMs: Millis;
  readonly advertiseDsn: string;
  /** The role that other nodes use on this server. If absent or empty, they use the user of `advertiseDsn`. */
  readonly replicationUser?: string;
  /** `pg_replica.connection_wait`; absent if the server does not have that setting. */
  readonly connectionWaitMs?: Millis;
  /** True if the library understands the `successors` message, as it does from 0.4.0 on. */
  readonly takesSuccessors?: boolean;
  /** `pg_replica.pre_promote_timeout`; undefined if the server still runs the 0.1.0 library. */
  readonly prePromoteTimeoutMs?: Millis;
  /** `pg_replica.pre_switchover` and `pg_replica.drain_timeout`; likewise. */
  readonly preSwitchover?: string;
  readonly drainTimeoutMs?: Millis;
  /** `pg_replica.unresponsive_timeout`; undefined if the server still runs the 0.1.0 library. */
  readonly unresponsiveTimeoutMs?: Millis;
  /** `pg_replica.crash_recovery_timeout`; undefined if the server still runs a library before 0.4.0. */
  readonly crashRecoveryTimeoutMs?: Millis;
  readonly stateDir: string;
  readonly tags: Tags;
  readonly secretFile: string;
  readonly tlsCertFile: string;
  readonly tlsKeyFile: string;
  readonly tlsCaFile: string;
  /** If empty, HTTP is read-only for clients without certificates. */
  readonly httpTokenFile: string;
  /** `pg_replica.http_config_token_file`; undefined on a witness and with the 0.1.0 library. */
  readonly httpConfigTokenFile?: string;
  /** If empty, HTTP does not use TLS. */
  readonly httpTlsCertFile: string;
  readonly httpTlsKeyFile: string;
  /** The CA for HTTP client certificates. If empty, none are accepted. */
  readonly httpTlsCaFile: string;
  /** If true, reads also need the token or a certificate, and health checks reveal only their status. */
  readonly httpProtectReads: boolean;
  readonly logLevel: "debug" | "info" | "warning" | "error";
  /** In bytes, or -1 for no limit. Use `lagLimits`, which tells whether it applies. */
  readonly maximumLagOnFailover: number;
  /** True if nobody has set `maximumLagOnFailover`; undefined if the server still runs a library before 0.5.0. */
  readonly hasDefaultLagSize?: boolean;
  /** `pg_replica.maximum_lag_time_on_failover`; absent unless it is set. */
  readonly maximumLagTimeMs?: Millis;
  /** Bytes to keep free on the WAL volume; 0 disables the check. */
  readonly walSpaceReserve: number;
  readonly onRoleChange: string;
  readonly prePromote: string;
  /** Facts about the server the supervisor runs in. */
  readonly server: {
    readonly pgdata: string;
    readonly bindir: string;
    readonly port: number;
    readonly socketDirectory: string;
    readonly versionNum: number;
    readonly systemIdentifier: string;
    readonly postmasterPid: number;
    readonly dataChecksums: boolean;
    readonly configFile: string;
    /** The socket names of the background workers; absent if the server has none. */
    readonly workers?: { readonly control: string; readonly sql: string };
  };
  /** Lets the marker session bypass the fence. It must never be logged. */
  readonly markerKey: string;
}
