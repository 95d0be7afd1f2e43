/** What each node tells the others about itself, outside the Raft log. */

import type { LogIndex, Millis, NodeId } from "../../raft/types.js";
import type { Durability } from "../state/durability.js";
import type { ScheduledRestart } from "../state/planned.js";
import type { Readiness } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";
import type { NodeFacts } from "../values/node-facts.js";
import type { Token } from "../values/token.js";

/** What a primary is doing to prepare a switchover. */
export interface SwitchoverProgress {
  readonly text: string;
  /** True once poolers should pause. */
  readonly draining: boolean;
}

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

/** A position up to which a node has reported WAL on its disk. */
export interface Reached {
  /** The token of the last marker that the node had replayed or written. */
  readonly token: Token;
  readonly timeline: number;
  readonly lsn: Lsn;
}

/** Why the holder of `token` cannot open yet, when promoting another node would not help. */
export interface PromotionWait {
  readonly token: Token;
  /** The cause and, if an operator has to act, the remedy. */
  readonly reason: string;
  /** Set while PostgreSQL works on the promotion, so that the wait will end by itself. */
  readonly isAdvancing?: boolean;
}

/** Where the WAL of a node ends, as of one election. No commit that the node has confirmed or acknowledged is beyond that. */
export interface WalBound {
  /** The token of the election. */
  readonly election: Token;
  /** The promotion whose primary wrote the last of this WAL. */
  readonly token: Token;
  readonly timeline: number;
  readonly lsn: Lsn;
  /** As in a report. */
  readonly isUnverified?: true;
}

/** WAL that an agent hands to standbys. */
export interface WalOffer {
  readonly token: Token;
  readonly timeline: number;
  /** The end of the last complete record. */
  readonly endLsn: Lsn;
  /** True if it was read when no backend could run again. */
  readonly isFinal?: true;
  /** Absent before 0.6.0, which sends WAL only in pieces on the members' connection. */
  readonly canStream?: true;
}

/** A data node's progress with the cluster configuration. */
export interface ConfigStatus {
  /** The last version that its agent has applied. */
  readonly version: number;
  /** Present if the server did not start with the configuration and fell back to earlier settings. */
  readonly failed?: boolean;
}

/** The status that each node sends to its peers several times per lease. Features add their fields to this interface. */
export interface Gossip extends CoreGossip {}

export interface CoreGossip {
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
  /** Present if the primary's disk has the WAL up to `commitLsn`. Absent before 0.10.0. */
  readonly isCommitFlushed?: true;
  /** The start of the oldest WAL that this server retains. */
  readonly oldestLsn?: Lsn | null;
  /** Token of the last marker replayed or written. */
  readonly token: Token | null;
  readonly upstream: string | null;
  /** From a standby leader: the last known position of the upstream. */
  readonly upstreamLsn?: Lsn;
  /** Present if the upstream has not confirmed that position at the last attempt. */
  readonly upstreamLost?: true;
  /** Present while this standby's restore_command is in effect. */
  readonly readsArchive?: true;
  /** In a standby cluster: this node's WAL conflicts with the standby leader's. */
  readonly diverged?: true;
  readonly pendingRestart: boolean;
  /** The names of the settings that need a restart. */
  readonly pendingSettings?: readonly string[];
  /** The programs that were updated since this node started. Absent if there are none. */
  readonly replacedPrograms?: readonly string[];
  /** The running release of PostgreSQL, such as "15.18". Absent without a server. */
  readonly serverVersion?: string;
  /** True if replay is paused until a restart, because the primary has a higher max_connections or similar limit. */
  readonly mustRestart?: boolean;
  /** Present while this standby awaits its turn for an automatic re-clone. */
  readonly wantsCopy?: true;
  /** True once the server, or a witness, has been told to stop, and while a vote-only agent awaits its turn to exit. */
  readonly stopping?: boolean;
  /** From a primary that is restarting in place: how much longer the leader should wait for it. */
  readonly restartWaitMs?: Millis;
  readonly scheduledRestart?: ScheduledRestart;
  readonly applied: LogIndex;
  readonly lease: { readonly token: Token; readonly remainingMs: Millis } | null;
  /**
   * From this promotion's primary, it means that the server has exited, at `writeLsn` if known. Standbys before
   * 0.6.0 repeat it after replay, and a leader of that age then takes their gossip as a report.
   */
  readonly endOf?: Token | null;
  /** This node's `pg_replica.failover_delay`, or 0 if it is a primary that cannot continue. Absent before 0.6.0. */
  readonly failoverDelayMs?: Millis;
  /** How long an election waits for this node's server if only it may have some commits. Absent before 0.4.0. */
  readonly crashWaitMs?: Millis;
  /** From the last primary while it has no lease: its WAL files hold no commit under `token` that ends after `lsn`. */
  readonly lastCommit?: {
    readonly token: Token;
    readonly lsn: Lsn;
    /** The sender accepts no confirmation of a renewal that it sent before this entry was committed. Absent before 0.9.0. */
    readonly heardOf?: number;
  };
  /** From the last primary: it has acknowledged commits under this token without flushing them. Absent before 0.7.0. */
  readonly unflushedUnder?: Token;
  /** From a node that cannot report a position yet. Absent before 0.9.0. */
  readonly walBound?: WalBound;
  /** From a standby: WAL that others may fetch during this election. It proves nothing about any commit. Absent before 0.9.0. */
  readonly standbyOffer?: { readonly election: Token; readonly offer: WalOffer };
  /** Sent with `lastCommit` if the peers are authenticated. */
  readonly walOffer?: WalOffer;
  /** From a standby: how far it has written the offered WAL. */
  readonly handedLsn?: Lsn;
  /** From the last primary: the standbys that alone may have a change that it has streamed. Absent if unknown. */
  readonly reliedOn?: readonly NodeId[];
  /** True if this primary has logical slots that its standbys should synchronize (PostgreSQL 17). */
  readonly failoverSlots?: boolean;
  readonly foreignSlots?: readonly ForeignSlot[];
  /** This node's `pg_replica.synchronous`; absent if not reported. */
  readonly synchronous?: Durability["mode"];
  /** The Raft leader's description of what the cluster is waiting for, or an empty string. */
  readonly waitingFor?: string;
  /** Sent with a `waitingFor`: true if an open primary's commits wait for standbys. */
  readonly commitsWait?: boolean;
  /** From a primary on which a commit has waited some seconds for standbys. It is only shown. Absent before 0.10.0. */
  readonly commitsStalled?: true;
  /** Sent by a lease holder that is running `pre_promote`, ending recovery slowly or in need of a repair. */
  readonly promotionWait?: PromotionWait;
  readonly switchover?: SwitchoverProgress;
  /** `Generation.token`, as applied on this node. */
  readonly generation?: Token;
  /** From a blocked agent: why the server is kept down. */
  readonly held?: string;
  /** From a blocked agent: the operation for which this node may have staged data. */
  readonly stagedFor?: number;
  /** What a task of an operation is doing on this node. */
  readonly task?: string;
  /** Absent if not reported. */
  readonly collations?: CollationVersions;
  /** Absent before the first check, and from 0.1.0 agents. */
  readonly readiness?: Readiness;
  /** Present with `readiness`. Decisions read these, and never its findings. */
  readonly facts?: NodeFacts;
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
  /** From a primary whose WAL reaches no standby, while its own address is in doubt. */
  readonly doubtsAddress?: true;
  /** From a primary that nobody can connect to: the members whose servers it connects to. */
  readonly unreachable?: { readonly token: Token; readonly reaches: readonly NodeId[] };
  /** The progress of a rewind or re-clone; absent if there is none or it is unknown. */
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

/** Returns the libraries that both nodes have, in different versions. */
export function differingLibraries(own: CollationVersions, other: CollationVersions): string[] {
  return Object.keys(own).filter((library) => library in other && own[library] !== other[library]);
}
