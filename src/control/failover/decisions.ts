/**
 * Inputs and outputs of the two decision functions of the control plane. Both are pure: `decideLeader` (leader.ts)
 * says what the Raft leader should propose next, `decideNode` (node.ts) says what a node should do to its local
 * PostgreSQL to converge on the committed state.
 */

import type { ConfChange, LogIndex, Millis, NodeId, Term } from "../../raft/types.js";
import type { Reached, WalOffer } from "../peers/gossip.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import type { SyncList } from "../state/durability.js";
import type { CommandBody } from "../state/entries.js";
import type { Member } from "../state/member.js";
import type { Report } from "../state/promotion.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import type { DataVerdict } from "./data-check.js";
import type { LagLimits } from "./lag.js";
import type { GrantAnswer } from "./lease.js";
import type { LossClaim } from "./lineage/loss.js";
import type { SilenceInput } from "./silence.js";

export interface LeaderInput extends LagLimits, SilenceInput {
  readonly now: Millis;
  readonly selfId: NodeId;
  readonly state: ControlState;
  readonly raft: {
    readonly term: Term;
    /** Decisions are made only when this is true and everything committed is applied. */
    readonly termCommitted: boolean;
    readonly electedAtMs: Millis;
    readonly electionElapsedMs: Millis;
    /** `state` is the state at this index. */
    readonly applied: LogIndex;
    readonly lastIndex: LogIndex;
    readonly voters: readonly NodeId[];
    readonly votersOutgoing: readonly NodeId[];
    readonly learners: readonly NodeId[];
    readonly progress: ReadonlyArray<{ readonly id: NodeId; readonly match: LogIndex; readonly recentActive: boolean }>;
  };
  /** `LeaseGrantor.lastAcceptedOf(state)`: when a renewal of the newest granted token was last accepted in this term. */
  readonly lastAcceptedMs: Millis | null;
  /** `LeaseGrantor.mayGrant(state, now)`: whether no earlier lease can still be running. */
  readonly mayGrant: GrantAnswer;
  /** Answers to the recruit of `state.current`. */
  readonly reports: ReadonlyMap<NodeId, Report>;
  readonly gossip: HeardGossip;
  /** When this leader first saw the present phase of the present token (its own clock). */
  readonly phaseSinceMs: Millis;
  /** When this leader first saw the election's present target; `phaseSinceMs` if omitted. */
  readonly targetSinceMs?: Millis;
  /** When this node saw the first failover begin since a primary was last open. */
  readonly outageSinceMs: Millis;
  /** When this leader first saw `state.handover`, or last saw the holder preparing it; null: none in progress. */
  readonly switchoverSinceMs: Millis | null;
  /** When the first report of the current recruit arrived, or null. */
  readonly firstReportMs: Millis | null;
  /** The number of consecutive promotions that were retried because the node did not become writable. */
  readonly openAttempts: number;
  /** `trackUnsynced`: when each data node stopped streaming from the current primary. */
  readonly unsyncedSinceMs: ReadonlyMap<NodeId, Millis>;
}

export type LeaderAction =
  /** `next` is proposed without waiting for `command` to commit. If `command` is refused at apply, so is `next`. */
  | { readonly type: "propose"; readonly command: CommandBody; readonly next?: CommandBody }
  | { readonly type: "confChange"; readonly change: ConfChange; readonly text: string }
  | { readonly type: "transfer"; readonly to: NodeId; readonly text: string }
  /**
   * `text` says what is being waited for, and is empty in the steady state. A routine wait follows every commit and normally
   * ends within a millisecond, so it is not logged.
   */
  | { readonly type: "wait"; readonly text: string; readonly isRoutine?: true; readonly commitsWait?: true };

export interface NodeInput {
  readonly now: Millis;
  readonly selfId: NodeId;
  readonly state: ControlState;
  /** `Status.removedAt`: nonzero when peers report that this node has been removed. */
  readonly removedAt?: LogIndex;
  /**
   * True once this agent has fetched the leader's commit index and applied the log up to it. Until then `state` may be
   * stale, because the commit index on this node's disk can lag.
   */
  readonly caughtUp: boolean;
  /** Parsed from the durable node state; null if never set. */
  readonly pledge: Token | null;
  readonly pointedAt: Token | null;
  readonly promotedUnder: Token | null;
  /**
   * Set if the promotion happened in another boot, or on a machine of which this one is a copy, so that nothing proves
   * that the promoted server has exited. `ledForMs` is how long this node has had a leader without interruption.
   */
  readonly promotedElsewhere?: { readonly ledForMs: Millis } | null;
  /** The furthest position that this node is known to have had on its disk. */
  readonly reached?: Reached | undefined;
  /** An operator wants this standby re-cloned from its primary. */
  readonly isRecloneAsked?: boolean;
  /** Whether the data files match the WAL. Absent if they do. */
  readonly data?: DataVerdict;
  /** The volume that this node lacks, if that rules out its promotion. */
  readonly whyIncomplete?: string | null;
  /** The damage to this standby's data that a re-clone would repair. */
  readonly whyReclone?: string | null;
  /** True if this standby's replay is paused for a setting, and the other nodes can spare it for a restart. */
  readonly isTurnToRestart?: boolean;
  /** Absent while the server is not up. */
  readonly stalls?: Stalls | undefined;
  readonly server: {
    /**
     * If this is false and `replayDone` is true, the server rejects connections but is known to have replayed all its
     * WAL. `inRecovery` is then true if its data is consistent and the Raft log identifies the WAL's history.
     */
    readonly reachable: boolean;
    /** How long the server has been rejecting connections; 0 or absent if it accepts the agent or is not running. */
    readonly rejectingForMs?: Millis;
    readonly inRecovery: boolean | null;
    readonly timeline: number | null;
    readonly replayLsn: Lsn | null;
    readonly markerToken: Token | null;
    /** The token of the primary that this standby has been pointed at since its server started. */
    readonly followingToken: Token | null;
    /** True if the server has an upstream that is not recorded, because the state directory was lost while it ran. */
    readonly followsUnknown?: boolean;
    readonly streaming: boolean;
    /** How long the WAL receiver has been waiting at the end of a fully replayed timeline. */
    readonly receiverWaitsForMs?: Millis;
    /** `ServerObservation.isAtAbandonedSwitch`. */
    readonly isAtAbandonedSwitch?: boolean;
    /** How long replay has made no progress. */
    readonly standsStillForMs?: Millis;
    /** How long the server has not streamed while the primary no longer has the WAL that it needs next. */
    readonly walRemovedForMs?: Millis;
    /** How long a restore_command that was already running when the archive was disabled has made no progress. */
    readonly heldByArchiveForMs?: Millis;
    readonly waitsForArchive?: boolean;
    readonly hasUpstream?: boolean;
    readonly hasReceiver?: boolean;
    /** The settings for which PostgreSQL has paused replay. */
    readonly lowerThanPrimary?: readonly string[];
    /** Replay of everything local is done (the startup process waits for more WAL). */
    readonly replayDone: boolean;
    /** The server may not have read all WAL that it was handed, whatever `replayDone` says. A pledge settles that. */
    readonly hasHandedWal?: boolean;
    /** This run of the server began with crash recovery. */
    readonly ranCrashRecovery?: boolean;
    /** A rejoin is not complete: local WAL was destroyed, and the node is not consistent past the source's marker yet. */
    readonly rejoining?: boolean;
  };
  /** The list of synchronous standbys that the agent has set since the server started. */
  readonly sync: {
    /**
     * The list that the checkpointer and every walsender have acknowledged; null if none is set or it is not yet known.
     */
    readonly list: SyncList | null;
    /** Present while the server has a list from before its adoption: how many standbys that list waits for. */
    readonly inheritedAcks?: number;
    /**
     * The position of a record written after `list` took effect and flushed by `list.acks` of its members (locally, for
     * an empty list). It is null until then, and is reset whenever the list is set.
     */
    readonly provenLsn: Lsn | null;
  };
  /** The shared-memory lease as the supervisor last reported it. */
  readonly lease: { readonly token: Token | null; readonly live: boolean; readonly open: boolean };
  /** True if the last primary has just gossiped that its lease is still running. */
  readonly mayPrimaryCommit?: boolean;
  /** WAL that another agent can be asked for now. */
  readonly offered?: {
    readonly source: NodeId;
    readonly offer: WalOffer;
    /** True if the source is a primary that has announced the exit of its server. */
    readonly hasExited: boolean;
    /** How much WAL this standby has streamed or fetched, if that is known. */
    readonly receivedLsn: Lsn | null;
    /** True if fetching has failed or takes long, so that the election must not wait for it. */
    readonly isSlow: boolean;
  } | null;
  /** The token for which this agent process has stored and proven a pledge, and made its report. */
  readonly pledgedFor: Token | null;
  /** `pledge` when this agent started. An earlier agent may have reported a position for that token. */
  readonly pledgeAtStart?: Token | null;
}

export type NodeAction =
  /** Fetch the offered WAL from `fromLsn` on, write it to pg_wal and have it replayed. */
  | {
      readonly type: "takeWal";
      readonly source: NodeId;
      readonly offer: WalOffer;
      readonly fromLsn: Lsn;
      readonly text: string;
    }
  /**
   * Store the pledge, stop the WAL receiver and report the position. With `keepsDelay`, nothing
   * depends on this node, so its recovery_min_apply_delay stays in effect.
   */
  | {
      readonly type: "pledge";
      readonly token: Token;
      readonly waitLsn: Lsn | null;
      readonly keepsDelay: boolean;
      readonly text: string;
    }
  /**
   * Renew under the token until the lease is live, then promote. Without `list` (asynchronous mode), also write the
   * marker, enable writes and propose `opened`. With `list`, set it before promoting and stop there: the remaining
   * steps are separate actions, because the list may change between them. This action is idempotent.
   */
  | {
      readonly type: "promote";
      readonly token: Token;
      readonly parent: Token | null;
      readonly list: SyncList | null;
      readonly text: string;
    }
  /** Primary: set this list, reload, and wait until the checkpointer and all walsenders have acknowledged it. */
  | { readonly type: "setSyncList"; readonly token: Token; readonly list: SyncList; readonly text: string }
  /** Write the marker if it is missing, without waiting for standbys, and propose `marked`. */
  | { readonly type: "mark"; readonly token: Token; readonly parent: Token | null; readonly text: string }
  /**
   * Write a record and wait until `list.acks` of `list.members` have flushed it. A different action cancels the wait.
   */
  | { readonly type: "proveSyncList"; readonly token: Token; readonly list: SyncList; readonly text: string }
  /** Propose `settleSetChange`. */
  | {
      readonly type: "settle";
      readonly token: Token;
      readonly version: number;
      readonly lsn: Lsn;
      readonly text: string;
    }
  /** Enable writes and propose `opened`. */
  | {
      readonly type: "open";
      readonly token: Token;
      readonly timeline: number;
      readonly forkLsn: Lsn;
      readonly text: string;
    }
  | {
      readonly type: "follow";
      readonly token: Token;
      readonly primary: Member;
      readonly loss?: LossClaim | null;
      readonly text: string;
    }
  /** Record that the node has been cleared to follow the primary of `token`, and restart the server. */
  | { readonly type: "restart"; readonly token: Token; readonly loss: LossClaim | null; readonly text: string }
  | {
      readonly type: "rejoin";
      readonly token: Token;
      /** In a standby cluster, this is the standby leader or a server of the upstream. */
      readonly primary: Pick<Member, "name" | "dsn"> & Partial<Member>;
      /** Present in a standby cluster: the servers to try, besides the members, if `primary` fails. */
      readonly otherSources?: ReadonlyArray<Pick<Member, "name" | "dsn">>;
      /** A restart only removes the history files of abandoned timelines. */
      readonly method: "restart" | "rewind" | "rebuild";
      readonly timeline: number;
      /**
       * The highest timeline known here. It is set for a restart, and if the only reason to rewind is a promotion that
       * may not have happened.
       */
      readonly unpromotedOn?: number;
      /** The newest timeline that is known to be in the history of both this node and the primary. */
      readonly sharedTimeline?: number;
      /** See `RejoinIntent.sourceStartedAt`. */
      readonly sourceStartedAt?: string;
      /** The hold that this rejoin ends, if the node's data is of an earlier generation. */
      readonly hold?: string;
      /** Present if the rejoin is a repair of a standby that already follows this primary. */
      readonly cause?: RepairCause;
      readonly loss?: LossClaim | null;
      readonly text: string;
    }
  /**
   * Compare timeline histories, because the log does not describe this node's WAL, and then follow `source` or rejoin. A null
   * `source` stands for the upstream of a standby cluster.
   */
  | {
      readonly type: "track";
      readonly token: Token;
      /** Why this node must be re-cloned, whatever the histories say. */
      readonly whyDamaged?: string;
      /** The server must restart before it follows. */
      readonly restartsFirst?: true;
      readonly source: Member | null;
      readonly keepsDelay: boolean;
      readonly text: string;
    }
  /** Propose this node, an adopted database that started outside recovery, as the first primary. */
  | { readonly type: "adopt"; readonly token: Token; readonly text: string }
  /** Stop streaming permanently, because the node was removed. The server remains a standby without an upstream. */
  | { readonly type: "leave"; readonly text: string }
  /**
   * Expire the lease and stop the server, which must not be out of recovery even if it is not writable. With `awaitsWal`,
   * first give it a moment to write the commits that were made with synchronous_commit = off.
   */
  | { readonly type: "demote"; readonly text: string; readonly awaitsWal?: true }
  /** Release the newest granted token, which this node holds but cannot use. */
  | { readonly type: "release"; readonly token: Token; readonly text: string }
  /** Write a checkpoint, expire the lease, do a fast shutdown, and release with the shutdown checkpoint's end. */
  | { readonly type: "switchover"; readonly token: Token; readonly text: string }
  /** With `isBehind`, the committed state is outdated, so even the server's upstream must be left alone. */
  | { readonly type: "none"; readonly text: string; readonly isBehind?: true };

/** The rules of `judgeStandby`. */
export type RepairCause =
  | "interrupted-stream"
  | "silent-receiver"
  | "unreadable-wal"
  | "hanging-archive"
  | "lower-settings"
  | "switch-point"
  | "refused"
  | "past-switch-point"
  | "stale-volume"
  | "damaged-wal"
  | "refused-again"
  | "removed-wal";

/** What the agent has measured of a standby's receiving and replay, with the watches in `../server/stalls`. */
export interface Stalls {
  /** A receiver whose connection has not recovered from a network outage. */
  readonly interruptedPid: number | null;
  /** A receiver that gets nothing while replay waits for it. `reconnections` counts those since WAL last arrived. */
  readonly silentReceiver: { readonly pid: number; readonly forMs: Millis; readonly reconnections: number } | null;
  /** The position at which replay has looked for more WAL in vain, although more has arrived. */
  readonly parkedAt: Lsn | null;
  /** The damaged record at which replay stands. */
  readonly damage: { readonly lsn: Lsn; readonly refetches: number; readonly isInHistory: boolean } | null;
  /** True if receivers keep exiting although the upstream admits them. */
  readonly isRefused: boolean;
  /** What an earlier agent has tried against that, since the standby last streamed. */
  readonly lastRemedy: "restart" | "rebuild" | null;
}
