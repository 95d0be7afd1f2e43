/** What the agent learns from one poll of its server. */

import type { DamagedWal } from "../control/server/damaged-wal.js";
import type { CollationVersions } from "../control/values/collations.js";
import type { Lapses } from "../control/values/lapses.js";
import type { Lsn } from "../control/values/lsn.js";
import type { Token } from "../control/values/token.js";

/**
 * The result of one poll of the local server. If `reachable` is false, the other fields are null, except for `startup`
 * and the start time, and when the server rejects connections while waiting for WAL. Then it is known to be in recovery and to have replayed all its
 * WAL, up to a known position. If that WAL ends before consistency, only the completion of replay is known.
 */
export interface ServerObservation {
  readonly reachable: boolean;
  /** Why the server is unreachable, as reported by PostgreSQL or the operating system. */
  readonly why: string | null;
  /** The server rejects all connections (57P03) because it is starting or stopping. */
  readonly rejecting: boolean;
  /** Such a server's replay, if the workers tell. It serves only to wait for the server, and is no position for an election. */
  readonly startup?: {
    readonly replayLsn: Lsn;
    /** The server is consistent, streams and replays. It only waits for a transaction with many subtransactions to end. */
    readonly isFollowing: boolean;
    readonly hasReceiver?: true;
  };
  /** Present if such a server has run out of WAL before its minimum recovery point, so that its disk has lost WAL. */
  readonly shortWal?: { readonly endLsn: Lsn; readonly timeline: number; readonly minRecoveryLsn: Lsn };
  readonly lapses?: Lapses;
  readonly inRecovery: boolean | null;
  readonly timeline: number | null;
  readonly replayLsn: Lsn | null;
  readonly receiveLsn: Lsn | null;
  /** Primary: pg_current_wal_lsn(). */
  readonly writeLsn: Lsn | null;
  readonly flushLsn: Lsn | null;
  /** Primary: where its last commit ends. Absent if the server does not tell. */
  readonly commitLsn?: Lsn;
  /** Primary: how long its oldest commit has been waiting for standbys. Absent if none is. */
  readonly oldestCommitWaitMs?: number;
  /** The WAL that this server has refused to send. Absent if there is none. */
  readonly damagedWal?: readonly DamagedWal[];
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
  /** True if the standby has no receiver, and has reached the switch point of a timeline that was since abandoned. */
  readonly isAtAbandonedSwitch?: boolean;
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
  /** How much of its segment that command has delivered. */
  readonly restoredBytes?: number;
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

export interface PendingRestart {
  /** The parameters that a restart would change. */
  readonly settings: readonly string[];
  /** As `Gossip.replacedPrograms`. */
  readonly programs?: readonly string[];
  /** The parameters that a standby must not have lower than its primary, where the files differ from the running server. */
  readonly limits: ReadonlyArray<{
    readonly name: string;
    readonly running: number;
    readonly configured: number;
    /** The last start raised the value to the one in pg_control. */
    readonly wasRaised: boolean;
  }>;
}
