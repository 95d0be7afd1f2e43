/** The view that SQL, the CLI and HTTP show. It travels as JSON. */

import type { LogIndex, Millis, NodeId, Term } from "../../raft/types.js";
import type { ConfigStatus, ForeignSlot, Gossip, ServerState } from "../peers/gossip.js";
import type { ConfigDocument } from "../state/config.js";
import type { HistoryEntry } from "../state/control-state.js";
import type { SyncSet } from "../state/durability.js";
import type { Maintenance } from "../state/member.js";
import type { Operation } from "../state/operations/record.js";
import type { ScheduledRestart } from "../state/planned.js";
import type { Phase } from "../state/promotion.js";
import type { HandedOver } from "../state/standby.js";
import type { Tags } from "../state/tags.js";
import type { Finding } from "../values/findings.js";
import type { Lapses } from "../values/lapses.js";
import type { Lsn } from "../values/lsn.js";
import type { NodeFacts } from "../values/node-facts.js";
import type { Token } from "../values/token.js";
import type { LossView } from "./losses.js";
import type { RetentionView } from "./retention.js";

/** One node's view of itself and the cluster, from which SQL, CLI, HTTP and metrics output is built. Features add their fields. */
export interface NodeView extends CoreView {}

export interface CoreView {
  readonly clusterId: string | null;
  /** From the cluster configuration. */
  readonly clusterName?: string;
  readonly configVersion?: number;
  /** `ControlState.protocol`, which tells a command whether every member has been upgraded. */
  readonly protocol?: number;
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
    /** How far a server that accepts no connections yet has replayed. */
    readonly startupLsn?: Lsn;
    /** When the server's shutdown last advanced, by this agent's monotonic clock. */
    readonly shutdownAdvancedAtMs?: Millis;
    /** Present if a rewind or re-clone was given up just before this start of the server. */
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
    readonly lapses?: Lapses;
    readonly token: Token | null;
    readonly tags: Tags;
    /** The limits on a failover's loss that this node applies, in bytes and by age; -1 for no limit. */
    readonly maximumLagOnFailover: number;
    readonly maximumLagTimeMs?: Millis;
    /** Milliseconds since the agent's loop last completed. */
    readonly loopAgeMs: Millis;
    /** The longest stall of the agent's event loop in the last few seconds. */
    readonly loopLagMs: Millis;
    /** The same for the last five minutes. */
    readonly longestStallMs: Millis;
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
    /** True if this node would begin quorum mode as the primary. */
    readonly wantsQuorum: boolean;
  };
  readonly token: Token | null;
  readonly phase: Phase["kind"];
  /** `quorum` only while the guarantee is in force, regardless of the requested mode. */
  readonly synchronous: "async" | "quorum";
  /** True if quorum mode is requested, but not in force yet. Absent before 0.10.0. */
  readonly awaitsQuorumMode?: true;
  /** True if the cluster is asynchronous although nobody has chosen that. Absent before 0.11.0. */
  readonly lacksChosenMode?: true;
  /** The synchronous set that an election would count with; absent in asynchronous mode. */
  readonly syncSet?: SyncSet & { readonly isChanging?: boolean };
  readonly policies?: Pick<ConfigDocument, "sites" | "quorum">;
  readonly paused: boolean;
  /** The scheduled switchover, if any. */
  readonly scheduled: { readonly atMs: Millis; readonly from: string; readonly to: string | null } | null;
  /** What the leader is waiting for, such as a writable primary; null if nothing, or if no leader is known. */
  readonly waitingFor: string | null;
  /** As in the leader's `Gossip`. */
  readonly commitsWait?: boolean;
  /** The planned work for which there is no primary, such as "a switchover is in progress". Absent before 0.10.0. */
  readonly planned?: string;
  /** The step at which a live primary is preparing a switchover. */
  readonly switchover?: string;
  /** True while the chosen node's promotion is slow, but advances. */
  readonly promotionAdvances?: true;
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
  readonly losses: readonly LossView[];
  /** The timeline switch points of current and past promotions. */
  readonly forks: ReadonlyArray<{ readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }>;
  readonly version: string;
  /** The proxies that follow this node, and the missed ones that serve other hosts, by name; absent if there are none. */
  readonly proxies?: readonly ProxyView[];
}

/** Where a proxy's clients connect. A pooler without HAProxy has only `pooledPort`. */
export interface ProxyAddresses {
  readonly host: string;
  /** True if it listens on loopback only. */
  readonly isLocal: boolean;
  readonly primaryPort?: number | undefined;
  readonly readPort?: number | undefined;
  readonly pooledPort: number;
  readonly poolMode: string;
  readonly pgbouncerVersion?: string | undefined;
}

export interface ProxyView extends ProxyAddresses {
  readonly name: string;
  readonly isConnected: boolean;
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
  /** The planned work for which it does not serve. It follows the name, as in "is restarting". Absent before 0.10.0. */
  readonly planned?: string;
  /** Milliseconds since this node was last seen: 0 for the responding node, and null if never. */
  readonly lastSeenMs: Millis | null;
  /** As in `Gossip`. */
  readonly unheard?: readonly NodeId[];
  /** Why the responding node's last connection to this unreachable member's agent failed. */
  readonly connectionFailure?: string;
  /** Present with `connectionFailure`: true if it points to another secret or certificate. */
  readonly credentialsDiffer?: boolean;
  readonly pendingRestart: boolean;
  /** The names of the settings that need a restart. */
  readonly pendingSettings: readonly string[];
  /** These two are as in `Gossip`. */
  readonly replacedPrograms?: readonly string[];
  readonly serverVersion?: string;
  readonly scheduledRestart?: ScheduledRestart;
  /** Absent if there are none or they are not reported. */
  readonly foreignSlots?: readonly ForeignSlot[];
  /** Absent if it is unreachable or has no server. */
  readonly config?: ConfigStatus;
  /** Results of the member's own readiness checks; absent if it is unreachable or has reported none. */
  readonly findings?: readonly Finding[];
  /** Present with `findings`, which may be only a selection. Decisions read these. */
  readonly facts?: NodeFacts;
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
