/** Raft settings that are not configurable. They are fixed or derived from the lease. */
import type { LeaseTimings } from "../../control/failover/lease.js";
import type { RaftOptions } from "../../raft/types.js";

export function raftSettings({
  electionTimeoutMs,
  heartbeatIntervalMs,
}: Pick<LeaseTimings, "electionTimeoutMs" | "heartbeatIntervalMs">): Omit<RaftOptions, "id" | "random" | "initial"> {
  return {
    electionTimeoutMs,
    heartbeatIntervalMs,
    maxBytesPerAppend: 1 << 20,
    maxInflightAppends: 64,
    maxUncommittedBytes: 16 << 20,
    restartGraceMs: electionTimeoutMs,
  };
}

/**
 * About two ticks per heartbeat, 10 to 50 ms apart. One tick falls just after each heartbeat is due; if it fell just
 * before, every heartbeat would be a whole tick late.
 */
export function tickIntervalMs({ heartbeatIntervalMs }: Pick<LeaseTimings, "heartbeatIntervalMs">): number {
  const ticks = Math.max(1, Math.min(2, Math.floor(heartbeatIntervalMs / 10)), Math.ceil(heartbeatIntervalMs / 50));
  return Math.ceil((heartbeatIntervalMs + 1) / ticks);
}

/** Bounds of the exponential reconnect backoff. They are short so that a returning peer is found quickly. */
export function reconnectDelays({ heartbeatIntervalMs }: Pick<LeaseTimings, "heartbeatIntervalMs">): {
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
} {
  return { reconnectMinMs: 20, reconnectMaxMs: Math.max(100, heartbeatIntervalMs) };
}

/** The number of applied entries between snapshots, which limits the log to a few hundred kB. */
export const compactEvery = 2000;
