/** The agent's interface to durable storage, implemented in `file-storage.ts`. */

import type { OwnSuspicion } from "../control/server/last-copy.js";
import type { Entry, HardState, PersistentState, Snapshot } from "../raft/types.js";
import type { StorageError } from "./errors.js";

/** Binds the state directory to one node of one cluster; a mismatch refuses to start. */
export interface Meta {
  readonly format: 1;
  readonly nodeName: string;
  /** Random, made when the directory was formatted. */
  readonly incarnation: string;
  /** Empty until the node has joined or bootstrapped a cluster. */
  readonly clusterId: string;
  readonly systemIdentifier: string;
  /** 0 until the cluster has allotted one. */
  readonly raftId: number;
}

/** The durable writes of one `Ready`, stored as a single batch. */
export interface Batch {
  readonly hardState?: HardState;
  /** Truncate from entries[0].index, then append. */
  readonly entries: readonly Entry[];
  /** A snapshot installed from the leader: replaces the whole log. */
  readonly snapshot?: Snapshot;
  readonly mustSync: boolean;
}

export interface RaftStorage {
  /** What was durable at open. */
  readonly initial: PersistentState;
  /** The I/O error or closure that stopped this storage, or null while it works. */
  readonly failure: StorageError | null;
  /** Resolves when durable. At most one outstanding; an I/O error is final (the promise rejects and so do all later). */
  persist(batch: Batch): Promise<void>;
  /** Saves the application's snapshot and drops the log up to its index. */
  compact(snapshot: Snapshot): Promise<void>;
  close(): Promise<void>;
}

/**
 * The node's durable state outside Raft (docs/internals/protocol.md section 7). Each change is synced before the node
 * acts on it.
 */
export interface NodeState {
  readonly format: 1;
  /** The newest token this node has pledged: it follows or promotes nothing older. "0.0" when none. */
  readonly pledge: string;
  /** The newest token whose primary this node was ever told to stream from, or whose marker its data had at a pledge. "0.0" when none. */
  readonly pointedAt: string;
  /** The newest token under which this node itself was promoted. "0.0" when none. */
  readonly promotedUnder: string;
  /** The newest token under which this node may have accepted writes in quorum mode. Never written before 0.11.0. */
  readonly openedUnder?: string | undefined;
  /** The ID of the boot during which that promotion happened, or "" if unknown. */
  readonly promotedIn: string;
  /**
   * The newest token for which this node's WAL was discarded in a rejoin. "0.0" if there is none, or if that token's
   * marker has since been replayed.
   */
  readonly rejoin: string;
  /** The newest timeline reported by any member that is not recorded in the log. An archive may contain its files. */
  readonly newestTimeline: number;
  /** The damage that this node has found in the source of its rejoins. Never written before 0.10.0. */
  readonly suspicion?: OwnSuspicion | undefined;
}
