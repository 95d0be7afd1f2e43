/** The agent's interface to its local PostgreSQL server, implemented in `local-server.ts`. */

import type { SyncList } from "../control/state/durability.js";
import type { KeptWal } from "../control/state/history-texts.js";
import type { Lsn } from "../control/values/lsn.js";
import type { Token } from "../control/values/token.js";
import type { LoginRoles } from "./access/login-roles.js";
import type { OpenTransaction } from "./access/open-transactions.js";
import type { ConfigParser, Inspect, Statements } from "./access/types.js";
import type { PendingRestart, ServerObservation } from "./observation.js";
import type { StallProbes } from "./observe/stall-probes-types.js";
import type { FollowTarget } from "./replication/follow.js";
import type { LogicalSlotWish, SlotsFound } from "./replication/logical-slots.js";
import type { Marker } from "./replication/marker.js";
import type { MarkerDatabase } from "./replication/marker-database.js";
import type { ExpectedMarker } from "./replication/marker-reader.js";
import type { PledgeOptions, PledgeResult } from "./replication/pledge.js";
import type { MemberSlots } from "./replication/slots.js";
import type { SlotAccess } from "./retention/slot-access-types.js";
import type { UnloggedRelation } from "./server/unlogged.js";
import type { UpstreamAccess } from "./standby-cluster/types.js";
import type { TestableVolume } from "./volumes/testable-volume.js";
import type { ArchivedTimelines } from "./wal/archived-timelines.js";
import type { Divergence } from "./wal/diverged-wal.js";
import type { HandedWal } from "./wal/handed-wal.js";
import type { WalPiece } from "./wal/lost-commits.js";
import type { PageSearch } from "./wal/pages-ahead.js";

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
   * @param onProgress called a few times a second while a slow promotion advances
   */
  promote(
    deadlineMs: number,
    parentTimeline?: number | null,
    newestTimeline?: number,
    onProgress?: () => void,
  ): Promise<{ readonly timeline: number; readonly forkLsn: Lsn }>;
  /** Returns where the history of `timeline` branched off `earlier`, or null if it does not descend from it. */
  leftTimelineAt(timeline: number, earlier: number): Lsn | null;
  /** Returns a file of a table or index that has a page which is newer than the WAL, or null. Replay must have finished. */
  findFileAhead(search: PageSearch): Promise<string | null>;
  /** Points the standby at `target`; idempotent. */
  follow(target: FollowTarget): Promise<void>;
  /**
   * Like `follow`, but edits the configuration file of a standby that rejects connections. Null clears the upstream.
   */
  followViaConfigFile(target: FollowTarget | null): Promise<void>;
  /**
   * Makes commits wait for `list.acks` of `list.members`, and verifies that the checkpointer and every walsender have
   * read the list. An empty list removes one set by pg_replica. On a standby, the list applies after promotion.
   * @returns how many standbys the inherited list waits for, if one remains in force (inherited-list.ts)
   * @throws ServerError naming the processes that have not read it by `deadlineMs`; the setting remains, and the next
   *   call with this list continues the wait
   * @param onProgress called while that wait lasts and the checkpointer advances
   */
  setSyncList(list: SyncList, deadlineMs: number, onProgress?: () => void): Promise<number | undefined>;
  /** Writes and flushes a WAL record without waiting for standbys. A standby that flushes it has all earlier WAL. */
  writeRecord(): Promise<Lsn>;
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
  /** Writes and flushes a WAL record, as a commit does. @param leastDeadlineMs how long a slow commit may take */
  probeCommit(markerKey: string, leastDeadlineMs?: number): Promise<void>;
  /** Looks up the unlogged relations that have these files, in the catalogs of one database. */
  describeUnlogged(databaseOid: number, paths: readonly string[]): Promise<readonly UnloggedRelation[]>;
  /** See observe/collations.ts. Absent in the simulator, whose indexes use every library. */
  findUnusedLibraries?(libraries: readonly string[]): Promise<readonly string[]>;
  /** The volumes that hold tables but no WAL. Absent on a node without a server. */
  tableVolumes?(): Promise<readonly TestableVolume[]>;
  /** Resolves when the postmaster has answered a new connection, in whatever state the server is. */
  probeConnection(): Promise<void>;
  /**
   * @param onProgress called about once a second while the checkpoint advances
   * @returns a position after the checkpoint; a standby that has replayed it has all earlier writes
   */
  checkpoint(onProgress?: (buffersLeft: number) => void, signal?: AbortSignal): Promise<Lsn>;
  /** Makes new client transactions wait for the next `ms`; 0 releases them. */
  holdTransactions(ms: number): Promise<void>;
  openTransactions(): Promise<OpenTransaction[]>;
  /** Counts the commits in a range of this server's WAL. @throws if the WAL cannot be read in time */
  countCommits(piece: WalPiece, deadlineMs: number): Promise<number>;
  /** See `readUnflushedToken`. Absent in the simulator. */
  unflushedToken?(): Promise<Token | null>;
  /** See `readRelaxedToken`. Absent in the simulator. */
  relaxedToken?(): Promise<Token | null>;
  /** Lets the server archive this timeline. Absent on a node without a server, as is the next. */
  chooseTimeline?(timeline: number): Promise<void>;
  /** Undefined if the server does not archive. */
  readonly archivedTimelines?: Pick<ArchivedTimelines, "firstAnswer" | "newest" | "refresh" | "obstacleTo"> | undefined;
  /** See wal/diverged-wal.ts. */
  readonly divergedWal?: {
    keep(divergence: Divergence): Promise<KeptWal | null>;
    retry(token: string): Promise<void>;
    prune(): Promise<string[]>;
  };
  /** Runs one short read-only query as a superuser. Values are returned as `to_json` renders them. */
  inspect: Inspect;
  /** Absent in the simulator, and without a server. */
  readonly parser?: ConfigParser;
  /** Absent in the simulator. */
  readonly sql?: Statements;
  /** Absent without a server. */
  readonly loginRoles?: LoginRoles;
  /** Absent in the simulator. */
  readonly markerDatabase?: MarkerDatabase;
  /** Counts client sessions, excluding those of this node's agent. */
  countClients(): Promise<number>;
  /** See access/lost-clients.ts. Absent in the simulator. */
  terminateLostClients?(): Promise<string[]>;
  /** Ends the sessions whose transactions could block replay. @returns their number */
  terminateReaders(): Promise<number>;
  close(): Promise<void>;
}

/** Uncached facts about the local server, for the commands that reload, restart or demote it. */
export interface RestartProbes {
  pending(): Promise<PendingRestart>;
  /** Changes with every reload that PostgreSQL applies. */
  loadTime(): Promise<string>;
}
