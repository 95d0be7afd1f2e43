/**
 * The vocabulary of the control plane: what the Raft log carries, what nodes tell each other beside Raft, and what the
 * surfaces (SQL, CLI, HTTP) show. Plain data only; every type here crosses a process or network border as JSON.
 */
import type { LogIndex, Millis, NodeId, Term } from "../raft/types.js";
import type { ClusterConfig, ConfigDocument } from "./cluster-config/document.js";
import type { Finding, Readiness } from "./findings.js";
import type { ArchiveRecord, SlotRecord } from "./retention/record.js";

/** A WAL position in PostgreSQL's notation, e.g. "0/3000148". Compare with `compareLsn`, never as text. */
export type Lsn = string;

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
  /** An operator works on it: it is neither promoted nor waited for. Absent: nobody does. */
  readonly maintenance?: Maintenance;
}

export interface Maintenance {
  /** Wall clock of the proposer, for people only. */
  readonly sinceMs: Millis;
}

/** One promotion, kept for ever (bounded by compaction of ancestors that no member can still be on). */
export interface Promotion {
  readonly token: Token;
  /** Token of the last marker in the WAL that the promoted node had: whose history it continues. Null for the first. */
  readonly parent: Token | null;
  readonly holder: NodeId;
  /** Known once the marker is written (`marked`): the new timeline and the LSN at which it leaves the parent's history. */
  readonly timeline: number | null;
  readonly forkLsn: Lsn | null;
  /** It took writes, by its own word; undefined: it may have, if others had its marker. */
  readonly hasOpened?: boolean;
  /** Present if an adopted database kept its timeline: the end of the WAL that it wrote before the adoption. */
  readonly adoptedAt?: Lsn;
  /** True if a node in the preferred site takes over once it has caught up. */
  readonly interim?: boolean;
  /** What the failover that ended this tenure lost of it; undefined: it goes on, or nothing is known. */
  readonly loss?: Loss;
  /** That failover kept the promise of quorum mode: what was lost had not been acknowledged. */
  readonly promised?: boolean;
}

/** WAL that a replaced primary had written and its successor's history does not have. */
export interface Loss {
  /** Null: not known. */
  readonly bytes: number | null;
  /** Committed transactions in it; null: not counted. */
  readonly transactions: number | null;
  /** Measured on the old primary, or known to be nothing; else at least so much, by its last known position. */
  readonly exact: boolean;
}

/** Where the failover machine stands (docs/internals/protocol.md has the table). */
export type Phase =
  | { readonly kind: "empty" }
  | { readonly kind: "steady" }
  | {
      readonly kind: "recruit";
      /** The token that is being replaced; null at bootstrap. */
      readonly from: Token | null;
      readonly reason: FailoverReason;
      /** Operator's choice; null: the most advanced node. */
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
  /** Wall clock of the proposer, for people only. */
  readonly atMs: Millis;
  readonly kind: string;
  readonly token: Token | null;
  readonly node: string | null;
  /** A sentence for the operator. */
  readonly text: string;
  readonly loss?: Loss;
}

/** A set of data nodes, the primary among them, and how many beside the primary must have flushed a commit. */
export interface SyncSet {
  /** Raft ids in ascending order: a wiped disk is another member. */
  readonly members: readonly NodeId[];
  /** k. Zero only for a set of one. */
  readonly acks: number;
}

/** What a primary has in force as its list of synchronous standbys: `ANY acks (members)`. Itself is not in it. */
export interface SyncList {
  readonly members: readonly NodeId[];
  /** Zero: no list at all. */
  readonly acks: number;
}

/**
 * Quorum mode: what elections must read so that no acknowledged commit is lost. (members, acks) is what they count
 * with: N - k positions of `members` are enough. While a change is under way it is the union of the old and the new set
 * with the smaller k, and `target` is where it leads.
 */
export interface Durability {
  /** What the operator asked for. */
  readonly mode: "async" | "quorum";
  /** Grows with every change of this record; the steps of a set change are conditional on it. */
  readonly version: number;
  /** Empty: no set was committed yet, elections go by the rules of asynchronous mode. */
  readonly members: readonly NodeId[];
  readonly acks: number;
  readonly target: SyncSet | null;
  /** Since which token and position of its primary the promise holds without a gap; null: it does not. */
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
  /** By the wall clock of whoever leads then. */
  readonly dueMs: Millis;
  /** The same in words. */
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

export interface ControlState {
  readonly format: 1;
  readonly clusterId: string;
  readonly systemIdentifier: string;
  readonly serverMajor: number;
  /** D of the lease protocol; the committed value counts, not a node's setting. */
  readonly leaseMs: Millis;
  /** The entry that set it. */
  readonly leaseSetAt: LogIndex;
  /**
   * The largest D that the holder of `lastGranted` may still be counting with: a holder that has not yet applied a
   * shorter D renews with the longer one. Grants wait for this one; it falls back to `leaseMs` when the holder says that
   * it holds nothing longer any more (`settleLease`), or at the next grant.
   */
  readonly leaseCeilingMs: Millis;
  readonly nextNodeId: NodeId;
  readonly members: readonly Member[];
  readonly phase: Phase;
  /** Token of the promotion in progress or in force; null only when empty. */
  readonly current: Token | null;
  readonly promotions: readonly Promotion[];
  readonly lastGranted: { readonly token: Token; readonly holder: NodeId } | null;
  /** The newest token whose holder has released it: its hold need not be waited for. */
  readonly released: { readonly token: Token; readonly shutdownLsn: Lsn | null } | null;
  /** A planned switchover in progress: the holder of `from` checkpoints, fences, stops and releases. */
  readonly handover: {
    readonly from: Token;
    readonly target: NodeId | null;
    readonly atIndex: LogIndex;
    readonly drain?: DrainOptions;
  } | null;
  /** SHA-256 digests of the poolers' keys; absent if there are none. */
  readonly poolerKeys?: readonly string[];
  readonly paused: boolean;
  /** A switchover for later; `from` is its primary's promotion: it is dropped as soon as another node has opened. */
  readonly scheduled?: Scheduled;
  /** The newest permit, which is void unless its token is current. Absent until a primary first restarts in place. */
  readonly restartPermit?: RestartPermit;
  readonly durability: Durability;
  /** Members that are to be removed as soon as the durability set has let go of them. */
  readonly leaving: readonly NodeId[];
  /** Ids of the clusters that an operator gave up and made this one of (force-quorum): their nodes may not go on. */
  readonly superseded: readonly string[];
  /** Absent until the first one is created. */
  readonly joinTokens?: readonly JoinToken[];
  /** Absent until the cluster configuration is first changed. */
  readonly config?: ClusterConfig;
  /** Absent until a primary has a replication slot to carry. */
  readonly slots?: SlotRecord;
  /** Absent unless the primary has archive_mode = on. */
  readonly archive?: ArchiveRecord;
  readonly history: readonly HistoryEntry[];
}

/** What a node tells the leader in answer to a recruit, durable pledge given. */
export type Report =
  | {
      readonly kind: "position";
      /** Token of the last marker replayed; null on a node that has never replayed one. */
      readonly token: Token | null;
      readonly lsn: Lsn;
      readonly timeline: number;
      /** Its receiver was connected to the last primary that could be followed, at some time since the server started. */
      readonly followedSinceStart: boolean;
      /** The newest position of the primary that this node has heard of, for the lag limit. */
      readonly lastPrimaryLsn: Lsn | null;
      /** This node was primary under the replaced token and still has everything it acknowledged. */
      readonly wasHolder: boolean;
    }
  /**
   * A rejoin has begun to destroy local WAL and is not consistent past its source's marker yet. Durable on the node from
   * before the first destructive step; such a node never counts as a position.
   */
  | { readonly kind: "rejoining" }
  | { readonly kind: "unable"; readonly why: string };

/** Commands in the Raft log (JSON in a data entry). Each is a compare-and-set at apply. */
export type Command = { readonly atMs: Millis; readonly by: string } & CommandBody;

export type CommandBody =
  | {
      readonly type: "bootstrap";
      readonly clusterId: string;
      readonly systemIdentifier: string;
      readonly serverMajor: number;
      readonly leaseMs: Millis;
      readonly member: Omit<Member, "id">;
    }
  | {
      readonly type: "addMember";
      /** Null for a witness, which has no server. */
      readonly systemIdentifier: string | null;
      /** Major version of the member's server; null or absent: a witness. */
      readonly serverMajor?: number | null;
      readonly member: Omit<Member, "id">;
    }
  | { readonly type: "updateMember"; readonly member: Member }
  | { readonly type: "removeMember"; readonly id: NodeId }
  | { readonly type: "createJoinToken"; readonly hash: string; readonly expiresMs: Millis; readonly uses: number }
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
      /** Of the tenure that ends with this; absent: there was none. */
      readonly loss?: Loss;
      readonly text: string;
    }
  | { readonly type: "grant"; readonly token: Token }
  /** The promoted node has written its marker: its fork is known, and others may follow it before it is open. */
  | { readonly type: "marked"; readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }
  | { readonly type: "opened"; readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }
  | { readonly type: "release"; readonly token: Token; readonly shutdownLsn: Lsn | null; readonly text: string }
  /** A replaced primary is back, with all of its WAL replayed: from where on the cluster's history goes without it. */
  | {
      readonly type: "loss";
      /** The promotion at which the histories part. */
      readonly token: Token;
      /** The tenure of `node` that ended there. */
      readonly lost: Token;
      readonly node: NodeId;
      readonly fromLsn: Lsn;
      readonly endLsn: Lsn;
      /** Committed transactions in between; null: they could not be counted. */
      readonly transactions: number | null;
    }
  | {
      readonly type: "handover";
      readonly from: Token;
      readonly target: NodeId | null;
      /** Of a primary that hands over by itself; missing: somebody asked for it. */
      readonly why?: string;
      readonly drain?: DrainOptions;
    }
  | { readonly type: "poolerKey"; readonly digest: string; readonly valid: boolean }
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
  /** The time has come; `missed`: long ago. */
  | { readonly type: "startScheduled"; readonly from: Token; readonly missed: boolean }
  | { readonly type: "pause"; readonly paused: boolean }
  | { readonly type: "maintenance"; readonly id: NodeId; readonly on: boolean }
  /** Replaces the cluster configuration if it is still at version `base`. */
  | { readonly type: "configure"; readonly base: number; readonly document: ConfigDocument; readonly summary: string }
  | { readonly type: "settings"; readonly leaseMs: Millis }
  /** From the holder of `token`: its lease runs no longer than what entry `setAt` allows, and will not again. */
  | { readonly type: "settleLease"; readonly token: Token; readonly setAt: LogIndex }
  /** An operator's second thought while a recruit is under way. */
  | {
      readonly type: "amendRecruit";
      readonly token: Token;
      readonly target: NodeId | null;
      readonly allowDataLoss: boolean;
      readonly text: string;
    }
  /** Off ends the promise with this entry, before any list is relaxed. On only asks; the promise begins at a settle. */
  | { readonly type: "durabilityMode"; readonly mode: Durability["mode"] }
  /**
   * Step 1 of a set change: from here on elections count with the union and the smaller k. Legal while a primary is
   * granted or open; a change under way is led to the new target.
   */
  | {
      readonly type: "beginSetChange";
      readonly token: Token;
      readonly version: number;
      readonly members: readonly NodeId[];
      readonly acks: number;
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

/** Library that databases sort text with ("libc", "ICU") to its version on this node. Empty: only C, or not known. */
export type CollationVersions = Readonly<Record<string, string>>;

/** A replication slot that is none of pg_replica's and stays behind on its server when the primary changes. */
export interface ForeignSlot {
  readonly name: string;
  readonly kind: "physical" | "logical";
  /** Nobody uses it, and it holds WAL. */
  readonly isIdle: boolean;
}

/** How far a standby had come, by its own word. */
export interface Reached {
  /** Of the last marker that it had replayed. */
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

/** A data node's progress with the cluster configuration. */
export interface ConfigStatus {
  /** The last version that its agent has applied. */
  readonly version: number;
  /** Present if the server did not start with the configuration and fell back to earlier settings. */
  readonly failed?: boolean;
}

/** What each node says about itself, several times a lease, to every other (LSN gossip). */
export interface Gossip {
  readonly id: NodeId;
  readonly name: string;
  /** Sender's wall clock, for people only. */
  readonly atMs: Millis;
  readonly agentVersion: string;
  readonly role: "primary" | "standby" | "promoting" | "stopped";
  readonly state: ServerState;
  readonly timeline: number | null;
  readonly receiveLsn: Lsn | null;
  readonly replayLsn: Lsn | null;
  /** Primary: current write position. */
  readonly writeLsn: Lsn | null;
  /** Where the oldest WAL that this server still has begins. */
  readonly oldestLsn?: Lsn | null;
  /** Token of the last marker replayed or written. */
  readonly token: Token | null;
  readonly upstream: string | null;
  readonly pendingRestart: boolean;
  /** Names of the settings that wait for it. */
  readonly pendingSettings?: readonly string[];
  /** Its replay is paused until then, since the primary has more connections or alike. */
  readonly mustRestart?: boolean;
  /** True once the server, or a witness, has been told to stop. */
  readonly stopping?: boolean;
  /** From a primary that is restarting in place: how much longer the leader should wait for it. */
  readonly restartWaitMs?: Millis;
  readonly scheduledRestart?: ScheduledRestart;
  readonly applied: LogIndex;
  readonly lease: { readonly token: Token; readonly remainingMs: Millis } | null;
  /**
   * From the primary of this promotion: its server has ended, at `writeLsn` if that is known. From a standby: all that came
   * from that server is replayed here, and no more will come.
   */
  readonly endOf?: Token | null;
  /** Primary: it has logical slots that its standbys should keep (PostgreSQL 17). */
  readonly failoverSlots?: boolean;
  readonly foreignSlots?: readonly ForeignSlot[];
  /** `pg_replica.synchronous` of this node; undefined: it does not say. */
  readonly synchronous?: Durability["mode"];
  /** The Raft leader: what the cluster waits for at the moment, in words; empty: nothing. */
  readonly waitingFor?: string;
  /** Sent by a lease holder that is running `pre_promote` or needs a repair. Version 0.1.0 ignores it. */
  readonly promotionWait?: PromotionWait;
  readonly switchover?: SwitchoverProgress;
  /** Undefined: it does not say. */
  readonly collations?: CollationVersions;
  /** Absent before the first check, and from 0.1.0 agents. */
  readonly readiness?: Readiness;
  /** `digest` changes with the node's parameters and rules. Absent without a server, and from 0.1.0 agents. */
  readonly config?: ConfigStatus & { readonly digest: string };
  /** Free on the WAL volume beyond this node's reserve; undefined or null: it does not say. */
  readonly walRoomBytes?: number | null;
  /** Set by a primary whose server does not answer its probes. The other nodes then test their storage. */
  readonly unresponsive?: boolean;
  /** True if that test has just succeeded. Undefined without a running server, and from 0.1.0 agents. */
  readonly storageVerified?: boolean;
  /** Whether automatic failover is paused as of `applied`. Undefined from 0.1.0 agents. */
  readonly paused?: boolean;
  /** How much of the rewind or copy is done; undefined: there is none, or it is not known. */
  readonly rejoinPercent?: number;
  /** To a member that has connected: how far it had come when the sender heard of it last. */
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
  /** This node is no member any more; its server stays a standby that follows nobody. */
  | "removed"
  | "unreachable";

/** What one node knows of itself and the cluster; every surface (SQL, CLI, HTTP, metrics) is made from it. */
export interface NodeView {
  readonly clusterId: string | null;
  /** From the cluster configuration. */
  readonly clusterName?: string;
  readonly configVersion?: number;
  readonly systemIdentifier: string | null;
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
    readonly serverVersion: string | null;
    readonly serverVersionNum: number | null;
    readonly postmasterStartTime: string | null;
    /** Present if a rewind or copy was given up just before this start of the server. */
    readonly rejoinGivenUp?: boolean;
    readonly pendingRestart: boolean;
    readonly replayPaused: boolean;
    /** True if this standby may hold rows that the cluster has lost. */
    readonly diverged?: boolean;
    /** Holder only: the lease is live and open, ordinary clients may write. */
    readonly writable: boolean;
    readonly leaseRemainingMs: Millis | null;
    readonly token: Token | null;
    readonly tags: Tags;
    /** `pg_replica.maximum_lag_on_failover` of this node in bytes; -1: no limit. */
    readonly maximumLagOnFailover: number;
    /** Milliseconds since the agent's loop last completed. */
    readonly loopAgeMs: Millis;
    /** For how long, at worst, the agent's event loop stood still within the last seconds. */
    readonly loopLagMs: Millis;
    /** Why the holder does not renew its lease: its server does not do its work. Null: it does, or is no holder. */
    readonly unfit: string | null;
    /** Free on the volume that holds pg_wal; null: not known. */
    readonly walFreeBytes: number | null;
    /** Of `pg_replica.tls_cert_file`, in milliseconds since 1970; null: there is none. */
    readonly certificateEndMs: Millis | null;
  };
  readonly leader: string | null;
  readonly primary: string | null;
  readonly token: Token | null;
  readonly phase: Phase["kind"];
  /** `quorum` only while the promise is in force, whatever was asked for. */
  readonly synchronous: "async" | "quorum";
  /** The synchronous set that an election would count with; absent in asynchronous mode. */
  readonly syncSet?: SyncSet;
  readonly policies?: Pick<ConfigDocument, "sites" | "quorum">;
  readonly paused: boolean;
  /** A switchover for later. */
  readonly scheduled: { readonly atMs: Millis; readonly from: string; readonly to: string | null } | null;
  /** Why there is no open primary yet, or what else the leader waits for; null: nothing, or no leader is heard of. */
  readonly waitingFor: string | null;
  /** The step at which a live primary is preparing a switchover. */
  readonly switchover?: string;
  /** The poolers connected to this node; absent if there are none. */
  readonly poolers?: readonly string[];
  /** False when no quorum has confirmed this node's knowledge within a lease. */
  readonly quorum: boolean;
  readonly leaseMs: Millis;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly members: readonly MemberView[];
  readonly history: readonly HistoryEntry[];
  /** Where the timeline of each promotion that is in force, or was, leaves the one before. */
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
  /** Of a standby: on its disk. */
  readonly receiveLsn: Lsn | null;
  readonly lagBytes: number | null;
  /** Of `receiveLsn`. */
  readonly receiveLagBytes: number | null;
  readonly syncState: "async" | "sync" | "quorum" | null;
  readonly tags: Tags;
  readonly maintenance?: Maintenance;
  /** Milliseconds since this node was last heard of (0 for the answering node itself); null: never. */
  readonly lastSeenMs: Millis | null;
  /** Of an unreachable one: how the answering node's last attempt to connect to its agent ended. */
  readonly connectionFailure?: string;
  readonly pendingRestart: boolean;
  /** Names of the settings that wait for a restart; empty when its agent does not say. */
  readonly pendingSettings: readonly string[];
  readonly scheduledRestart?: ScheduledRestart;
  /** Absent: none, or its agent does not say. */
  readonly foreignSlots?: readonly ForeignSlot[];
  /** Absent if it is unreachable or has no server. */
  readonly config?: ConfigStatus;
  /** Results of the member's own readiness checks; absent if it is unreachable or has reported none. */
  readonly findings?: readonly Finding[];
  /** Problems found by comparing the member with the others. */
  readonly mismatches?: readonly Finding[];
  /** Both of the above as text that follows the member's name; null if there is no known problem. */
  readonly problem: string | null;
  /** Of its agent; null: nothing was heard of it. */
  readonly version: string | null;
  /** Whom it streams from, by its own word; null: nobody. */
  readonly upstream: string | null;
  /** As in `Gossip`. */
  readonly rejoinPercent?: number;
  /** Of the lease that it holds, counted on from what it last said; null: it holds none. */
  readonly leaseRemainingMs: Millis | null;
}

/** Settings of one node, as the supervisor hands them over (names follow the GUCs). */
export interface AgentConfig {
  /** Absent: a data node. A witness has no server: what `server` says of one is empty. */
  readonly kind?: Member["kind"];
  /**
   * The node's server is down, to be rewound or copied, or since it does not start: this agent stands in for the one that comes
   * with the server.
   */
  readonly standsInFor?: "rejoin" | "start";
  readonly nodeId: string;
  readonly peers: ReadonlyArray<{ readonly name: string; readonly host: string; readonly port: number }>;
  readonly raftPort: number;
  readonly listenAddresses: string;
  readonly httpPort: number;
  readonly bootstrap: boolean;
  readonly synchronous: "async" | "quorum";
  readonly failoverTimeoutMs: Millis;
  readonly advertiseDsn: string;
  /** As whom the others use this server; absent or empty: as the user of `advertiseDsn`. */
  readonly replicationUser?: string;
  /** `pg_replica.connection_wait`; undefined: the server does not know of it. */
  readonly connectionWaitMs?: Millis;
  /** `pg_replica.pre_promote_timeout`; undefined if the server still runs the 0.1.0 library. */
  readonly prePromoteTimeoutMs?: Millis;
  /** `pg_replica.pre_switchover` and `pg_replica.drain_timeout`; likewise. */
  readonly preSwitchover?: string;
  readonly drainTimeoutMs?: Millis;
  /** `pg_replica.unresponsive_timeout`; undefined if the server still runs the 0.1.0 library. */
  readonly unresponsiveTimeoutMs?: Millis;
  readonly stateDir: string;
  readonly tags: Tags;
  readonly secretFile: string;
  readonly tlsCertFile: string;
  readonly tlsKeyFile: string;
  readonly tlsCaFile: string;
  /** Empty: HTTP answers reads only, unless clients have certificates. */
  readonly httpTokenFile: string;
  /** `pg_replica.http_config_token_file`; undefined on a witness and with the 0.1.0 library. */
  readonly httpConfigTokenFile?: string;
  /** Empty: HTTP without TLS. */
  readonly httpTlsCertFile: string;
  readonly httpTlsKeyFile: string;
  /** Who signs the certificates of HTTP clients; empty: none are taken. */
  readonly httpTlsCaFile: string;
  /** Reads need the token or a certificate too; health checks then tell their status and nothing else. */
  readonly httpProtectReads: boolean;
  readonly logLevel: "debug" | "info" | "warning" | "error";
  /** Bytes; -1: no limit. */
  readonly maximumLagOnFailover: number;
  /** Bytes on the WAL volume that are to stay free; 0: not looked at. */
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
  /** Opens the marker session past the fence; never logged. */
  readonly markerKey: string;
}
