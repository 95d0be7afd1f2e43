/** The files that tell `prepare` what to do before the server's next start. */

/** Written (fsynced) by the agent before it stops the server; read by `pg_replica prepare`. `rejoin.json`. */
export interface RejoinIntent {
  readonly format: 1;
  readonly token: string;
  readonly source: { readonly node: string; readonly dsn: string };
  /** Other members to try if the cluster has failed over and `source` is no longer the primary. */
  readonly candidates?: ReadonlyArray<{ readonly node: string; readonly dsn: string }>;
  /** A restart has `unpromotedOn`. A rewind with that field has the same effect. */
  readonly method: "restart" | "rewind" | "rebuild";
  /** True if the source's markers are another cluster's. A standby can then be the source of a re-clone. */
  readonly inStandbyCluster?: boolean;
  /** Identifies the run of the source whose WAL was compared. No other may replace intact data. */
  readonly sourceStartedAt?: string;
  /** True if an operator has agreed to replace this node's data. Only then are pages with bad checksums copied. */
  readonly isRequested?: boolean;
  /** True if the other standbys may be re-cloned at this moment, so that this one must not simply fall back from a rewind. */
  readonly copyNeedsTurn?: boolean;
  /** True if the source is suspect or the facts about it are unknown, so that a fallback to a re-clone must be postponed. */
  readonly copyNeedsChecks?: boolean;
  /** True if the WAL that this rejoin discards is known to hold no acknowledged commit. */
  readonly walMayExpire?: boolean;
  /** The argument of `reinit --source`. */
  readonly cloneSource?: string;
  /** The other data nodes in this node's site, which a re-clone prefers. */
  readonly nearby?: readonly string[];
  /** The standbys that have or may have a recorded difference, which are cloned only if `cloneSource` names them. */
  readonly suspects?: readonly string[];
  /** This field and the next are passed to the clone command. */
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

/**
 * The newest timeline on which a node keeps its data in spite of this intent, or null if there is none. A re-clone is never
 * skipped, although an intent that 0.10.0 has stored can have `unpromotedOn` with one.
 */
export function keepsDataUpTo({ method, unpromotedOn }: RejoinIntent): number | null {
  return method === "rebuild" ? null : (unpromotedOn ?? null);
}

/** In the state directory. While it exists, the server refuses to start and `prepare` runs a blocked agent. */
export const holdFile = "rejoin.hold";

/** In the state directory. `init` creates it empty; `prepare` adds the shutdown LSN if the first start skips recovery. */
export const adoptionFile = "adopted";

/** In the state directory. Not empty while the primary restarts in place. */
export const restartNoteFile = "restart.json";

/** In the state directory of a node without usable data. It names the source whose clone has failed on a checksum. */
export const damagedSourceFile = "rejoin.damaged";

/** In the state directory. It describes diverged WAL that a rejoin must keep but could not copy. */
export const unkeptWalFile = "rejoin.unkept";

/** In the state directory. The operator agrees to copy that source's damaged pages. */
export const damageAcceptedFile = "rejoin.accept-damage";
