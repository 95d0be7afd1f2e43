/** What the agent needs of its local PostgreSQL server. One implementation: `local-server.ts`. */

import type { Fork } from "../control/lineage.js";
import type { CollationVersions, ForeignSlot, Lsn, Member, SyncList, Token } from "../control/types.js";
import type { ConfigParser } from "./access/types.js";
import type { Marker } from "./replication/marker.js";
import type { ExpectedMarker } from "./replication/marker-reader.js";
import type { SlotAccess } from "./replication/slot-access-types.js";
import type { MemberSlots } from "./replication/slots.js";
import type { WalPiece } from "./wal/lost-commits.js";

/**
 * One look at the local server. `reachable` false: the rest is null. But of one that is rejecting because it waits for WAL that
 * does not come it is known that it is in recovery, has replayed all that it has, and where that ends; or only the second, where its
 * WAL ends before its data are consistent.
 */
export interface ServerObservation {
  readonly reachable: boolean;
  /** Why not, in PostgreSQL's or the system's words. */
  readonly why: string | null;
  /** Unreachable because it runs and lets nobody in (57P03): it starts, or stops. */
  readonly rejecting: boolean;
  /** It runs, and does not let the agent in: it is full, or the agent's role may not log in any more. */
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
  readonly replayPaused: boolean;
  /** Settings for which PostgreSQL has paused replay by itself: the primary has more. Only a restart helps. */
  readonly lowerThanPrimary: readonly string[];
  readonly lagSeconds: number | null;
  readonly receiver: { readonly status: string; readonly latestEndLsn: Lsn | null } | null;
  /** In recovery, no receiver, and the startup process has parked itself at the end of the WAL: a positive signal. */
  readonly replayDone: boolean;
  /**
   * As this server has them in force; null when unreachable. The first one of a server that lets nobody in is what
   * postgresql.auto.conf says. May hold a password: never log it.
   */
  readonly primaryConninfo: string | null;
  readonly primarySlotName: string | null;
  /** restore_command is in force, and can be taken out without a restart. */
  readonly readsArchive: boolean;
  /** Replay stands still until a restore_command has ended. */
  readonly waitsForArchive: boolean;
  /** Row of pg_replica.token; null when the extension is not there yet. */
  readonly markerToken: Token | null;
  /** Names of settings that wait for a restart of the server. */
  readonly pendingSettings: readonly string[];
  readonly collations: CollationVersions;
  readonly postmasterStartTime: string | null;
  /** Null while the server is idle, because PostgreSQL then skips checkpoints. */
  readonly checkpointTimeoutMs: number | null;
  /** As this server's sessions see it; whether it is in force is another matter (`setSyncList`). */
  readonly synchronousStandbyNames: string | null;
  /** How many standbys this server's sessions demand for a commit before they acknowledge it. */
  readonly requiredStandbys: number | null;
  /** Whoever receives WAL from this server: standbys, subscribers, archivers. */
  readonly standbys: ReadonlyArray<{ readonly pid: number; readonly slotName: string }>;
}

export interface FollowTarget {
  readonly token: Token;
  /** The primary's advertised connection string. */
  readonly dsn: string;
  /** Of the host that it names. Absent or empty: PostgreSQL has to find them out itself. */
  readonly addresses?: readonly string[];
  /** Carries the Raft id, so that a wiped node never acknowledges as its old self; the slot carries the token too. */
  readonly applicationName: string;
  readonly slotName: string;
  /** Whether it may read its archive: only while it lacks WAL that this primary has no more. */
  readonly archive?: boolean;
  /** From the timeline that this standby is on to the primary's, oldest first. Absent or empty: it is on that one, or they are not known. */
  readonly forks?: readonly Fork[];
  /** What it had received when it was judged, of a standby that still has the old primary's address. Absent: nothing can come. */
  readonly receivedLsn?: Lsn | null;
}

export interface PledgeResult {
  readonly lsn: Lsn;
  readonly timeline: number;
  readonly markerToken: Token | null;
  readonly lastPrimaryLsn: Lsn | null;
}

export interface LogicalSlotWish {
  /** As for `MemberSlots`. */
  readonly token: Token;
  /** Members that are heard of as streaming from this server. */
  readonly streaming: ReadonlyArray<Member["id"]>;
  /** Streams from the present primary, which is another node. */
  readonly following: boolean;
  /** True if this server streams from another standby. */
  readonly isCascaded?: boolean;
  readonly upstreamHasFailoverSlots: boolean;
}

export interface SlotsFound {
  /** There are logical slots that the standbys should keep. */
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
   * Ends streaming for good and proves it: clears primary_conninfo and restore_command durably,
   * reload, SIGTERM to the receiver, waits for the startup process's own acknowledgement and for replay to be done.
   * With `waitLsn`, first waits (up to `waitMs`) until that position is replayed.
   * @throws ServerError with what was missing when `deadlineMs` passes.
   */
  pledge(options: PledgeOptions): Promise<PledgeResult>;
  /**
   * Repeats pg_promote(false) every 20 ms until out of recovery; gives the new timeline and where its history leaves
   * `parentTimeline`, that of the last marker here (null: not known, then where it began). The new one's number is above
   * `newestTimeline`.
   */
  promote(
    deadlineMs: number,
    parentTimeline?: number | null,
    newestTimeline?: number,
  ): Promise<{ readonly timeline: number; readonly forkLsn: Lsn }>;
  /** Where this server's history, now on `timeline`, has left an earlier one; null: it does not come from there. */
  leftTimelineAt(timeline: number, earlier: number): Lsn | null;
  /** Points the standby at `target`; idempotent. */
  follow(target: FollowTarget): Promise<void>;
  /** The same for a standby that lets nobody in, by its configuration file; null: it follows nobody any more. */
  followUnasked(target: FollowTarget | null): Promise<void>;
  /**
   * Has commits of this server wait for `list.acks` of `list.members` (none: takes a list of ours out), and proves it in
   * force: the checkpointer and every walsender have read it. Works on a standby too, for the time after its promotion.
   * @throws ServerError with who has not read it when `deadlineMs` passes; what was set stays, to be proven later.
   */
  setSyncList(list: SyncList, deadlineMs: number): Promise<void>;
  /** Writes a record, flushed here when this resolves: whoever has it flushed has everything before it. Waits for nobody. */
  writeRecord(): Promise<Lsn>;
  /** Goes on in the next WAL segment, with a record in it. */
  switchWal(): Promise<void>;
  /** Whether `list.acks` of `list.members` have flushed everything up to `lsn`. */
  isFlushedBy(list: SyncList, lsn: Lsn): Promise<boolean>;
  /** In a marker session, waiting for no standby: CREATE EXTENSION if missing, upsert the token row, transactional logical message. */
  writeMarker(marker: Marker & { readonly markerKey: string }): Promise<void>;
  /** Member slots: create missing, advance to what members confirmed, drop those of former members and lost ones. */
  maintainSlots(wanted: MemberSlots): Promise<void>;
  /** Absent if the node cannot have slots other than those of its members. */
  readonly slotAccess?: SlotAccess;
  /** Does what PostgreSQL 17 asks for to keep logical slots in step. */
  keepLogicalSlots(wish: LogicalSlotWish): Promise<SlotsFound>;
  /** Writes and flushes a WAL record, as a commit does. */
  probeCommit(markerKey: string): Promise<void>;
  /** Resolves when the postmaster has answered a new connection, in whatever state the server is. */
  probeConnection(): Promise<void>;
  /** @returns a position behind the checkpoint: whoever has replayed it has everything that was written before. */
  checkpoint(onProgress?: (buffersLeft: number) => void): Promise<Lsn>;
  /** Makes new client transactions wait for the next `ms`; 0 releases them. */
  holdTransactions(ms: number): Promise<void>;
  openTransactions(): Promise<OpenTransaction[]>;
  /**
   * Ends this agent's own connections, which are made anew when they are needed, and waits a moment for their processes: a
   * server that is stopped next has that many fewer to wait for.
   */
  endSessions(): Promise<void>;
  /** Committed transactions in a piece of this server's WAL. @throws when it can not be read in time */
  countCommits(piece: WalPiece, deadlineMs: number): Promise<number>;
  /** Runs one short read-only query as a superuser. Values are returned as `to_json` renders them. */
  inspect<T extends Record<string, unknown>>(text: string, values?: readonly unknown[]): Promise<T[]>;
  /** Undefined if the server has no workers. */
  readonly parser?: ConfigParser | undefined;
  /** Without the sessions of this node's agent. */
  countClients(): Promise<number>;
  close(): Promise<void>;
}

/** Written (fsynced) by the agent before it stops the server; read by `pg_replica prepare`. `rejoin.json`. */
export interface RejoinIntent {
  readonly format: 1;
  readonly token: string;
  readonly source: { readonly node: string; readonly dsn: string };
  /** Other members, for when the cluster has failed over meanwhile and `source` is no primary any more. */
  readonly candidates?: ReadonlyArray<{ readonly node: string; readonly dsn: string }>;
  readonly method: "rewind" | "rebuild";
  /** The argument of `reinit --source`. */
  readonly cloneSource?: string;
  /** The other data nodes in this node's site, which a full copy prefers. */
  readonly nearby?: readonly string[];
  /** This field and the next are passed to the clone command. Version 0.1.0 wrote neither. */
  readonly node?: string;
  readonly clusterId?: string;
  readonly why: string;
  /** Token of an earlier rejoin that was not complete yet when this one was asked for; missing: there was none. */
  readonly unfinished?: string;
  /** From the source: the timeline its checkpoint must be on before a rewind is trusted. */
  readonly timeline: number;
  /**
   * The node's data are a part of the primary's history, unless its server has begun a timeline above this one: only the
   * stopped server can tell. Missing: they are not.
   */
  readonly unpromotedOn?: number;
  /** The newest timeline that is known to be in the history of both this node and the source. */
  readonly sharedTimeline?: number;
  readonly systemIdentifier: string;
}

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
