/** What the checks of receiving and replay know about a standby and its upstream at one moment. */
import type { Millis, NodeId } from "../../../raft/types.js";
import { walEndOf } from "../../failover/standby-leader.js";
import type { HeardGossip } from "../../peers/heard.js";
import type { ControlState } from "../../state/control-state.js";
import { currentHolder } from "../../state/queries.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";

export interface ProcessSample {
  /** "stopped" is by a signal or a debugger, and "io" is an uninterruptible wait. */
  readonly state: "stopped" | "io" | "other";
  readonly cpuTicks: number;
}

export interface StandbySample {
  readonly replayLsn: Lsn;
  readonly receiveLsn: Lsn | null;
  readonly isPaused: boolean;
  /** True if primary_conninfo is set. */
  readonly hasUpstream: boolean;
  readonly hasRestoreCommand: boolean;
  /** wal_retrieve_retry_interval. */
  readonly retryIntervalMs: Millis;
  /** The startup process's wait event. Shared memory shows only those that no other auxiliary process has. */
  readonly waitEvent: string | null;
  /** Null if the operating system does not show the process. */
  readonly startup: ProcessSample | null;
  readonly receiver: {
    readonly pid: number;
    readonly status: string;
    /** The sender's position in the last message. */
    readonly latestEndLsn: Lsn | null;
    readonly isStopped: boolean;
    /** True in an uninterruptible wait, which is for the disk and never for the network. */
    readonly isInIo?: boolean;
  } | null;
}

/** The end of the WAL on the standby's disk. A new receiver starts at a segment boundary, which may be behind replay. */
export function localWalEnd({ replayLsn, receiveLsn }: StandbySample): Lsn {
  return receiveLsn !== null && compareLsn(receiveLsn, replayLsn) > 0 ? receiveLsn : replayLsn;
}

/** True if all complete records are replayed. The WAL that has arrived may end inside the next one. */
export function waitsForWal({ waitEvent, startup }: StandbySample): boolean {
  const isWaiting = waitEvent === "RecoveryWalStream" || waitEvent === "RecoveryRetrieveRetryInterval";
  return isWaiting && startup?.state !== "stopped";
}

interface Cluster {
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  readonly now: Millis;
}

/** The member that a standby streams from, or 0. */
export function upstreamId(state: ControlState, upstream: string | undefined): NodeId {
  const named = state.members.findLast(({ name }) => name === upstream)?.id;
  return (state.standby === undefined ? (named ?? currentHolder(state)) : state.standby.leader) ?? 0;
}

/**
 * Returns the position up to which a standby's upstream could send WAL, or null if that is unknown.
 * @param upstream the name of the member that the standby was pointed at, if known
 */
export function offeredPosition(cluster: Cluster, selfId: NodeId, upstream: string | undefined): Lsn | null {
  const { state, gossip, now } = cluster;
  if (state.standby?.leader === selfId) return gossip.get(selfId)?.gossip.upstreamLsn ?? null;
  const id = upstreamId(state, upstream);
  const heard = gossip.get(id);
  if (heard === undefined || now - heard.receivedAtMs > state.leaseMs) return null;
  const { role, writeLsn, unresponsive } = heard.gossip;
  // A primary sends only WAL that it has flushed, which an unresponsive one may be unable to do.
  if (role === "primary") return unresponsive ? null : writeLsn;
  return walEndOf(cluster, id)?.lsn ?? null;
}
