/** Planned switchovers and restarts. */

import type { Millis, NodeId } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";

/** How one switchover treats running transactions. */
export interface DrainOptions {
  /** Null uses the primary's `pg_replica.drain_timeout`. */
  readonly timeoutMs: Millis | null;
  /** Continue if the drain times out or `pre_switchover` fails. */
  readonly force: boolean;
}

export interface Scheduled {
  readonly from: Token;
  readonly target: NodeId | null;
  /** By the wall clock of the Raft leader at that time. */
  readonly dueMs: Millis;
  /** `dueMs` as text. */
  readonly due: string;
  readonly drain?: DrainOptions;
}

/** Allows one start outside recovery from the shutdown checkpoint that ends at `shutdownLsn`. */
export interface RestartPermit {
  readonly token: Token;
  readonly shutdownLsn: Lsn;
  /** The random ID of the process that used the permit; null while it is unused. */
  readonly claim: string | null;
}

export interface RestartRequest {
  /** Allows restarting the primary although another node could take over. */
  readonly inPlace?: boolean;
  /** How long the leader waits for a restarting primary before it fails over. */
  readonly timeoutMs?: Millis;
  /** Restart only if a parameter change requires it. */
  readonly pendingOnly?: boolean;
  /** Restart only if the node has this role. */
  readonly role?: "primary" | "replica";
  /** Restart only if the running PostgreSQL version is older than this. */
  readonly olderThan?: string;
}

export interface ScheduledRestart extends RestartRequest {
  /** By the node's own wall clock. */
  readonly dueMs: Millis;
}
