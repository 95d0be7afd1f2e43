/** The agent's interface to its local PostgreSQL server, implemented in `local-server.ts`. */

import type { Fork } from "../control/failover/lineage/lineage.js";
import type { KeptWal } from "../control/failover/lineage/loss.js";
import type { CollationVersions, ForeignSlot, Lsn, Member, SyncList, Token } from "../control/types.js";
import type { LoginRoles } from "./access/login-roles.js";
import type { ConfigParser, Statements } from "./access/types.js";
import type { Marker } from "./replication/marker.js";
import type { MarkerDatabase } from "./replication/marker-database.js";
import type { ExpectedMarker } from "./replication/marker-reader.js";
import type { SlotAccess } from "./replication/slot-access-types.js";
import type { MemberSlots } from "./replication/slots.js";
import type { StallProbes } from "./server/stall-probes-types.js";
import type { UpstreamAccess } from "./standby/types.js";
import type { Divergence } from "./wal/diverged-wal.js";
import type { HandedWal } from "./wal/handed-wal.js";
import type { WalPiece } from "./wal/lost-commits.js";

/**
 * The result of one poll of the local server. If `reachable` is false, the other fields are null, except when the
 * server rejects connections while waiting for WAL. Then it is known to be in recovery and to have replayed all its
 * WAL, up to a known position. If that WAL ends before consistency, only the completion of replay is known.
 */
export interface ServerObservation {
  readonly reachable: boolean;
  /** Why the server is unreachable, as reported by PostgreSQL or the operating system. */
  readonly why: string | null;
  /** The server rejects all connections (57P03) because it is starting or stopping. */
  readonly rejecting: boolean;
  /** The server is running but refuses the agent: it has no free connection, or the agent's role cannot log in. */
  readonly refusing: boolean;
  /** True if the background workers are unavailable, so that the agent depends on a SQL login. */
  readonly usesLogin?: boolean;
  readonly inRecovery: boolean | null;
  readonly timeline: number | null;
  readonly replayLsn: Lsn | null;
  readonly receiveLsn: Lsn | null;
  /** Primary: pg_current_wal_lsn(). */
  readonly writeLsn: Lsn | null;
  readonly flushLsn: Lsn | null;
  /** Primary: where its last commit ends. Absent if the server does not tell. */
  readonly commitLsn?: Lsn;
  readonly replayPaused: boolean;
  /** recovery_min_apply_delay */
  readonly replayDelayMs?: number;
  /**
   * Settings that made PostgreSQL pause replay because the primary's values are higher. Only a restart resolves this.
   */
  readonly lowerThanPrimary: readonly string[];
  readonly lagSeconds: number | null;
  /** pg_last_xact_replay_timestamp() of a standby; absent if it is null. */
  readonly replayedCommitAtMs?: number;
  readonly receiver: { readonly status: string; readonly latestEndLsn: Lsn | null } | null;
  /**
   * True if the server is in recovery, has no receiver, and its startup process is seen waiting at the end of the WAL.
   */
  readonly replayDone: boolean;
  /** True while damaged WAL is being fetched again, and `receiveLsn` is lower than what the server has confirmed. */
  readonly isRefetching?: boolean;
  /** True if the server may not have read all WAL that it was handed, whatever `replayDone` says. Ends with a pledge. */
  readonly hasHandedWal?: boolean;
  /**
   * The upstream settings in force, or null if unreachable. For a server that rejects connections, `primaryConninfo`
   * comes from postgresql.auto.conf. It may contain a password, so never log it.
   */
  readonly primaryConninfo: string | null;
  readonly primarySlotName: string | null;
  /** True if restore_command is in effect and can be removed without a restart. */
  readonly readsArchive: boolean;
  /** Replay is waiting for restore_command to finish. */
  readonly waitsForArchive: boolean;
  /** Row of pg_replica.token; null when the extension is not there yet. */
  readonly markerToken: Token | null;
  /** The names of settings with a pending restart. */
  readonly pendingSettings: readonly string[];
  readonly collations: CollationVersions;
  readonly postmasterStartTime: string | null;
  /** Null while the server is idle, because PostgreSQL then skips checkpoints. */
  readonly checkpointTimeoutMs: number | null;
  /** The value that sessions see, which is not necessarily in force (see `setSyncList`). */
  readonly synchronousStandbyNames: string | null;
  /** The number of standby confirmations that this server's sessions require before they acknowledge a commit. */
  readonly requiredStandbys: number | null;
  /** All receivers of this server's WAL: standbys, subscribers and archivers. */
  readonly standbys: ReadonlyArray<{ readonly pid: number; readonly slotName: string }>;
}

export interface FollowTarget {
  readonly token: Token;
  /** The primary's advertised connection string. */
  readonly dsn: string;
  /** Resolved addresses of the primary's host. If absent or empty, PostgreSQL resolves the name. */
  readonly addresses?: readonly string[];
  /**
   * Includes the Raft ID, so that a wiped node cannot confirm commits under its old identity. The slot name also
   * includes the token.
   */
  readonly applicationName: string;
  readonly slotName: string;
  /** True if the standby may read its archive, which is only while it needs WAL that the primary has removed. */
  readonly archive?: boolean;
  /**
   * The switch points from this standby's timeline to the primary's, oldest first. Absent or empty if there are none or
   * they are unknown.
   */
  readonly forks?: readonly Fork[];
  /**
   * The receive position at which a standby that still points at the old primary was evaluated. Absent if no more WAL
   * can arrive.
   */
  readonly receivedLsn?: Lsn | null;
}

export interface PledgeResult {
  readonly lsn: Lsn;
  readonly timeline: number;
  readonly markerToken: Token | null;
  readonly lastPrimaryLsn: Lsn | null;
  /** The end of WAL that the server has received but cannot replay. */
  readonly damagedUpTo?: Lsn;
}

export interface LogicalSlotWish {
  /** As for `MemberSlots`. */
  readonly token: Token;
  /** Members reported to be streaming from this server. */
  readonly streaming: ReadonlyArray<Member["id"]>;
  /** True if this server streams from the current primary, which is another node. */
  readonly following: boolean;
  /** True if this server streams from another standby. */
  readonly isCascaded?: boolean;
  readonly upstreamHasFailoverSlots: boolean;
}

export interface SlotsFound {
  /** True if the standbys should synchronize logical slots. */
  readonly hasFailoverSlots: boolean;
  /** By name. */
  readonly foreign: readonly ForeignSlot[];
}

export type OpenTransaction = {
  readonly pid: number;
  readonly user: string;
  readonly database: string;
  readonly application: string;
  readonly state: string;
  readonly seconds: number;
};

export interface LocalServer {
  /**
   * @param isRoutine no failover is under way, so there is time to refresh the details that are only displayed
   * @param expectedMarker lets the observation succeed while the catalog that holds the marker is locked
   */
  observe(isRoutine?: boolean, expectedMarker?: ExpectedMarker): Promise<ServerObservation>;
  /**
   * Stops streaming permanently and verifies it: clears primary_conninfo and restore_command durably, reloads, sends
   * SIGTERM to the receiver, and waits for the startup process's own acknowledgement and for replay to be done. With
   * `waitLsn`, first waits (up to `waitMs`) until that position is replayed.
   * @throws ServerError with what was missing when `deadlineMs` passes.
   */
  pledge(options: PledgeOptions): Promise<PledgeResult>;
  readonly handedWal: Pick<HandedWal, "write" | "wake">;
  /**
   * Repeats the promotion request until recovery ends. Returns the new timeline, numbered above `newestTimeline`, and
   * its switch point from `parentTimeline`, the timeline of the last local marker. If that is null, the switch point is
   * the start of the new timeline.
   */
  promote(
    deadlineMs: number,
    parentTimeline?: number | null,
    newestTimeline?: number,
  ): Promise<{ readonly timeline: number; readonly forkLsn: Lsn }>;
  /** Returns where the history of `timeline` branched off `earlier`, or null if it does not descend from it. */
  leftTimelineAt(timeline: number, earlier: number): Lsn | null;
  /** Points the standby at `target`; idempotent. */
  follow(target: FollowTarget): Promise<void>;
  /**
   * Like `follow`, but edits the configuration file of a standby that rejects connections. Null clears the upstream.
   */
  followUnasked(target: FollowTarget | null): Promise<void>;
  /**
   * Makes commits wait for `list.acks` of `list.members`, and verifies that the checkpointer and every walsender have
   * read the list. An empty list removes one set by pg_replica. On a standby, the list applies after promotion.
   * @throws ServerError naming the processes that have not read it by `deadlineMs`; the setting remains and can be
   *   verified later
   */
  setSyncList(list: SyncList, deadlineMs: number): Promise<void>;
  /** Writes and flushes a WAL record without waiting for standbys. A standby that flushes it has all earlier WAL. */
  writeRecord(): Promise<Lsn>;
  /** Switches to the next WAL segment and writes a record in it. */
  switchWal(): Promise<void>;
  /** Whether `list.acks` of `list.members` have flushed everything up to `lsn`. */
  isFlushedBy(list: SyncList, lsn: Lsn): Promise<boolean>;
  /**
   * Writes the marker and a transactional logical message in a marker session, creating the extension if needed. Waits
   * for no standby.
   */
  writeMarker(marker: Marker & { readonly markerKey: string }): Promise<void>;
  /**
   * Creates missing member slots, advances them to the confirmed positions, and drops lost slots and those of former
   * members.
   */
  maintainSlots(wanted: MemberSlots): Promise<void>;
  /** Absent if the node cannot have slots other than those of its members. */
  readonly slotAccess?: SlotAccess;
  /** Absent on a node without a server. */
  readonly upstreamAccess?: UpstreamAccess;
  /** Absent in the simulator. */
  readonly stallProbes?: StallProbes;
  /** Configures PostgreSQL 17's synchronization of logical slots. */
  keepLogicalSlots(wish: LogicalSlotWish): Promise<SlotsFound>;
  /** Writes and flushes a WAL record, as a commit does. */
  probeCommit(markerKey: string): Promise<void>;
  /** Resolves when the postmaster has answered a new connection, in whatever state the server is. */
  probeConnection(): Promise<void>;
  /** @returns a position after the checkpoint; a standby that has replayed it has all earlier writes */
  checkpoint(onProgress?: (buffersLeft: number) => void): Promise<Lsn>;
  /** Makes new client transactions wait for the next `ms`; 0 releases them. */
  holdTransactions(ms: number): Promise<void>;
  openTransactions(): Promise<OpenTransaction[]>;
  /**
   * Closes this agent's connections and briefly waits for their backends to exit, which speeds up a following shutdown.
   * The connections reopen on demand.
   */
  endSessions(): Promise<void>;
  /** Counts the commits in a range of this server's WAL. @throws if the WAL cannot be read in time */
  countCommits(piece: WalPiece, deadlineMs: number): Promise<number>;
  /** Lets the server archive this timeline. Absent on a node without a server, as is the next. */
  chooseTimeline?(timeline: number): Promise<void>;
  /** See wal/diverged-wal.ts. */
  readonly divergedWal?: { keep(divergence: Divergence): Promise<KeptWal | null>; prune(): Promise<string[]> };
  /** Runs one short read-only query as a superuser. Values are returned as `to_json` renders them. */
  inspect<T extends Record<string, unknown>>(text: string, values?: readonly unknown[]): Promise<T[]>;
  /** Undefined if the server has no workers. */
  readonly parser?: ConfigParser | undefined;
  /** Absent in the simulator. */
  readonly sql?: Statements;
  /** Absent without a server. */
  readonly loginRoles?: LoginRoles;
  /** Absent in the simulator. */
  readonly markerDatabase?: MarkerDatabase;
  /** Counts client sessions, excluding those of this node's agent. */
  countClients(): Promise<number>;
  /** Ends the sessions whose transactions could block replay. @returns their number */
  terminateReaders(): Promise<number>;
  close(): Promise<void>;
}

/** Written (fsynced) by the agent before it stops the server; read by `pg_replica prepare`. `rejoin.json`. */
export interface RejoinIntent {
  readonly format: 1;
  readonly token: string;
  readonly source: { readonly node: string; readonly dsn: string };
  /** Other members to try if the cluster has failed over and `source` is no longer the primary. */
  readonly candidates?: ReadonlyArray<{ readonly node: string; readonly dsn: string }>;
  readonly method: "rewind" | "rebuild";
  /** True if the source's markers are another cluster's. A standby can then be the source of a full copy. */
  readonly inStandbyCluster?: boolean;
  /** The argument of `reinit --source`. */
  readonly cloneSource?: string;
  /** The other data nodes in this node's site, which a full copy prefers. */
  readonly nearby?: readonly string[];
  /** This field and the next are passed to the clone command. Version 0.1.0 wrote neither. */
  readonly node?: string;
  readonly clusterId?: string;
  readonly why: string;
  /** The token of an earlier rejoin that was still incomplete when this one was requested, if any. */
  readonly unfinished?: string;
  /** The timeline that the source's checkpoint must be on before a rewind is trusted. */
  readonly timeline: number;
  /**
   * If set, the node has not diverged unless its server started a timeline above this one, which can be checked only
   * after it stops. Absent if the node has diverged.
   */
  readonly unpromotedOn?: number;
  /** The newest timeline that is known to be in the history of both this node and the source. */
  readonly sharedTimeline?: number;
  readonly systemIdentifier: string;
  /** The source's major version, if it may differ from that of the node's data. */
  readonly major?: number;
  /** The content of the hold file that this rejoin answers. */
  readonly hold?: string;
}

/** In the state directory. While it exists, the server refuses to start and `prepare` runs a held agent. */
export const holdFile = "rejoin.hold";

export interface PledgeOptions {
  readonly waitLsn: Lsn | null;
  readonly waitMs: number;
  readonly deadlineMs: number;
  /** Resolves when the pledge is on disk. The configuration is written meanwhile, but not reloaded. */
  readonly recorded?: Promise<void>;
  /** Keep recovery_min_apply_delay. A delayed standby then only stops its receiver, and its position is not final. */
  readonly keepsDelay?: boolean;
  readonly expectedMarker?: ExpectedMarker;
}

/** In the state directory. `init` creates it empty; `prepare` adds the shutdown LSN if the first start skips recovery. */
export const adoptionFile = "adopted";
/** In the state directory. Not empty while the primary restarts in place. */
export const restartNoteFile = "restart.json";

export interface PendingRestart {
  /** The parameters that a restart would change. */
  readonly settings: readonly string[];
  /** The parameters that a standby must not have lower than its primary, where the files differ from the running server. */
  readonly limits: ReadonlyArray<{
    readonly name: string;
    readonly running: number;
    readonly configured: number;
    /** The last start raised the value to the one in pg_control. */
    readonly wasRaised: boolean;
  }>;
}

/** Uncached facts about the local server, for the commands that reload, restart or demote it. */
export interface RestartProbes {
  pending(): Promise<PendingRestart>;
  /** Changes with every reload that PostgreSQL applies. */
  loadTime(): Promise<string>;
  unloggedBytes(): Promise<number>;
}
