/** What a node needs in order to follow a server whose promotions its Raft log does not record. */
import type { Fork } from "../../control/failover/lineage/lineage.js";
import type { TimelineHistory, WalHistory, WalPoint } from "../../control/standby-cluster/history.js";
import type { RemoteRole, RemoteServer } from "../../control/standby-cluster/upstream.js";
import type { Lsn } from "../../control/values/lsn.js";

export interface WalSource {
  /** Null to read only the archive. */
  readonly dsn: string | null;
  readonly applicationName: string;
  /** Empty to stream without a slot. */
  readonly slotName: string;
  /** True if the receiver must refuse a server that is in recovery. */
  readonly needsPrimary: boolean;
  readonly restoreCommand: string | null;
  /** As in `FollowTarget`. */
  readonly forks: readonly Fork[];
}

/** A `dsn` names one host. Remote calls reject if the server does not answer within seconds. */
export interface UpstreamAccess {
  inspect(dsn: string): Promise<RemoteServer>;
  askRole(dsn: string): Promise<RemoteRole>;
  /** Advances the slot to `lsn` unless that is null. Creates it, and returns true, if it is missing or invalid. */
  keepSlot(dsn: string, name: string, lsn: Lsn | null): Promise<boolean>;
  dropSlot(dsn: string, name: string): Promise<void>;
  /** Reads the history of a timeline from the local pg_wal; by default, that of the newest. */
  localHistory(timeline?: number): Promise<TimelineHistory>;
  /** Compares the local WAL just before `point` with the source's. Null if either has removed it. */
  hasSameWal(own: WalHistory, source: RemoteServer, point: WalPoint): Promise<boolean | null>;
  /** Keeps the next start from turning to a timeline that branches off before `end`. */
  stayOn?(end: WalPoint): Promise<void>;
  /** Sets the local standby's sources of WAL. Works while it rejects connections. */
  attach(source: WalSource): Promise<void>;
}

export interface ArchiveRequest {
  readonly command: string;
  /** The local replay position. */
  readonly end: WalPoint;
  readonly isLeader: boolean;
}

/** Whether the upstream's archive has WAL that this node lacks. */
export type ArchiveState =
  | { readonly kind: "exhausted" }
  | { readonly kind: "waiting"; readonly name: string }
  | { readonly kind: "unreadable"; readonly why: string };
