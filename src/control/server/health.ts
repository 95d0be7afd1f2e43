/**
 * Decides whether the local server may stay primary. All durations count only time in which the agent itself was running,
 * so that a frozen agent does not blame its server.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import { howToGiveUpRetained, lacksRetained } from "../failover/full-volume.js";
import { needsConsent } from "../failover/handicap.js";
import type { HeardGossip } from "../peers/heard.js";
import type { WalSpace } from "../retention/wal-space.js";
import { walRoomBytes } from "../retention/wal-space.js";
import type { ControlState } from "../state/control-state.js";
import { isElectable } from "../state/queries.js";
import type { Lsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";

export interface HealthInput {
  readonly leaseMs: Millis;
  readonly unresponsiveTimeoutMs: Millis;
  readonly paused: boolean;
  /** How long commit probes have gone without success; null if the last one succeeded. */
  readonly commitWaitingMs: Millis | null;
  /** True if the server answered the last commit probe with an error such as an I/O failure. */
  readonly isCommitFailing: boolean;
  /** How long connection probes have gone without success; null if the last one succeeded. */
  readonly connectionWaitingMs: Millis | null;
  /** Set while a test write to a volume with tables is pending. */
  readonly volumeStall?: VolumeStall | null;
  /** Null if unknown or if no checkpoint is due. */
  readonly checkpoint: CheckpointAge | null;
  /** How long reading the data directory has failed; null if it is readable. */
  readonly unreadableMs: Millis | null;
  readonly wal: WalSpace | null;
  /** Set if this server lacks a volume; `successors` are the members that have it. */
  readonly lostVolume?: { readonly why: string; readonly successors: readonly NodeId[] } | null;
  /** Set if damaged WAL calls for a failover (`damaged-wal.ts`). */
  readonly failedDisk?: FailedDisk | null;
  /** Possible switchover targets. This and the next are functions, because they are needed only when something is wrong. */
  readonly successors: () => readonly Successor[];
  /** Why a failover could not succeed now; null if it could. */
  readonly whyNoReplacement: () => string | null;
}

export interface FailedDisk {
  readonly why: string;
  /** True if a failover could succeed, provided that the standbys' storage responds. They test it only for an unresponsive primary. */
  readonly mayBeReplaced: boolean;
}

export interface VolumeStall {
  readonly name: string;
  /** Time since the test write began or, if later, since the volume last completed another write. */
  readonly idleMs: Millis;
}

export interface CheckpointAge {
  /** Time without a completed checkpoint. */
  readonly unchangedMs: Millis;
  /** Time since the forced checkpoint last advanced; infinite if it has not been seen to. */
  readonly advancedAgoMs: Millis;
  /** `checkpoint_timeout` */
  readonly timeoutMs: Millis;
}

export interface Successor {
  readonly id: NodeId;
  readonly name: string;
  /** Free WAL space beyond the node's reserve; null if unknown. */
  readonly walRoomBytes: number | null;
  readonly replayLsn: Lsn | null;
  /** True if only an operator may switch over to it. */
  readonly needsConsent: boolean;
  /** True if it lacks a slot or unarchived WAL, which is often why it has room. */
  readonly lacksRetained?: boolean;
}

export type Health =
  | { readonly kind: "fit" }
  /** The server works but needs an operator's attention. */
  | { readonly kind: "warning"; readonly why: string }
  /** The server is unresponsive but keeps its lease: the timeout has not passed, or no node could take over. */
  | { readonly kind: "slow"; readonly why: string }
  /** The server is unresponsive and gives up its lease to a healthier node. */
  | { readonly kind: "hung"; readonly why: string }
  /** The server is about to fail and requests a switchover. */
  | { readonly kind: "leave"; readonly why: string; readonly target: NodeId };

/**
 * After how many times checkpoint_timeout a checkpoint is overdue. A spread checkpoint completes up to two intervals
 * after the previous one.
 */
const overdueAfterIntervals = 3;

/**
 * Whether to force a checkpoint before declaring it overdue. PostgreSQL schedules checkpoints by the wall clock, so a healthy
 * server starts none for a while after the clock was set back.
 */
export function mustAskForCheckpoint({ unchangedMs, timeoutMs }: CheckpointAge): boolean {
  return unchangedMs > timeoutMs * (overdueAfterIntervals - 1);
}

/**
 * The least free WAL space that a successor needs. With less than four segments, it would soon have to switch over
 * itself.
 */
const leastRoomBytes = 64 * 1024 * 1024;

interface Symptom {
  readonly why: string;
  /** True once the symptom has lasted long enough to justify a failover. */
  readonly isOverdue: boolean;
}

export function decideHealth(input: HealthInput): Health {
  const symptoms = symptomsOf(input);
  const overdue = symptoms.find(({ isOverdue }) => isOverdue);
  if (overdue !== undefined) {
    const obstacle = input.whyNoReplacement();
    return obstacle === null
      ? { kind: "hung", why: overdue.why }
      : { kind: "slow", why: `${overdue.why}, and ${obstacle}` };
  }
  if (symptoms[0] !== undefined) return { kind: "slow", why: symptoms[0].why };
  return fullVolume(input) ?? slowCheckpoint(input) ?? { kind: "fit" };
}

function symptomsOf(input: HealthInput): readonly Symptom[] {
  const { leaseMs, unresponsiveTimeoutMs: timeoutMs } = input;
  // Report slowness well before the timeout, so that the standbys have time to check their own storage.
  const slowMs = Math.min(leaseMs / 4, timeoutMs / 2);
  const unanswered = (what: string, waitingMs: Millis | null, limitMs: Millis): Symptom | null => {
    if (waitingMs === null || waitingMs <= slowMs) return null;
    const isOverdue = waitingMs > limitMs;
    return { why: `${what} within ${Math.round(isOverdue ? limitMs : slowMs)} ms`, isOverdue };
  };
  // Shorten the limit if commits fail with errors, because such a server is broken, not slow.
  const commitLimitMs = input.isCommitFailing ? Math.min(timeoutMs, (leaseMs * 3) / 4) : timeoutMs;
  return [
    unanswered("no commit was completed", input.commitWaitingMs, commitLimitMs),
    unanswered("no new connection was answered", input.connectionWaitingMs, timeoutMs),
    hungVolume(input),
    unreadable(input),
    stuckCheckpoint(input),
    lostVolume(input),
    failedDisk(input),
  ].filter((symptom) => symptom !== null);
}

/**
 * Detects a volume that completes no writes. This is reported later than a slow commit, because a busy volume often
 * pauses for a moment without any client noticing.
 */
function hungVolume({ volumeStall, leaseMs, unresponsiveTimeoutMs: timeoutMs }: HealthInput): Symptom | null {
  const slowMs = Math.min(leaseMs, timeoutMs / 2);
  if (!volumeStall || volumeStall.idleMs <= slowMs) return null;
  const isOverdue = volumeStall.idleMs > timeoutMs;
  const limitMs = Math.round(isOverdue ? timeoutMs : slowMs);
  return { why: `the volume of ${volumeStall.name} completed no write within ${limitMs} ms`, isOverdue };
}

/**
 * Detects an unreadable data directory. After a volume is lost or changes owner, sessions keep using their open files,
 * but new sessions fail.
 */
function unreadable({ unreadableMs, leaseMs }: HealthInput): Symptom | null {
  if (unreadableMs === null || unreadableMs <= leaseMs / 4) return null;
  return { why: "its data directory is no longer readable", isOverdue: true };
}

/**
 * Detects a checkpointer that makes no progress. Without checkpoints, WAL accumulates, crash recovery gets longer and a
 * clean shutdown never completes.
 */
function stuckCheckpoint({ checkpoint, unresponsiveTimeoutMs }: HealthInput): Symptom | null {
  if (checkpoint === null) return null;
  const forcedAgoMs = checkpoint.unchangedMs - checkpoint.timeoutMs * (overdueAfterIntervals - 1);
  const stalledMs = Math.min(forcedAgoMs, checkpoint.advancedAgoMs);
  if (stalledMs <= checkpoint.timeoutMs) return null;
  // Give the forced checkpoint the same timeout as any other request.
  const isOverdue = stalledMs > unresponsiveTimeoutMs;
  return { why: `${describeOverdue(checkpoint)}, and the checkpointer makes no progress`, isOverdue };
}

/**
 * Warns of an overdue checkpoint that still advances. A failover would not help: a successor would have the same writes
 * to flush, and probably the same disks.
 */
function slowCheckpoint({ checkpoint }: HealthInput): Health | null {
  if (checkpoint === null || checkpoint.unchangedMs <= checkpoint.timeoutMs * overdueAfterIntervals) return null;
  const why = `${describeOverdue(checkpoint)}, although the checkpointer advances; check the speed of the storage`;
  return { kind: "warning", why };
}

function describeOverdue({ timeoutMs }: CheckpointAge): string {
  const seconds = Math.round((timeoutMs * overdueAfterIntervals) / 1000);
  return `no checkpoint was completed within ${seconds} s, ${overdueAfterIntervals} times checkpoint_timeout`;
}

/**
 * Calls for a failover if this server has lost a volume that a standby has. Otherwise the server stays, because it can
 * still serve its other data. A switchover is no option, because no checkpoint completes while a dirty buffer belongs
 * on that volume.
 */
function lostVolume(input: HealthInput): Symptom | null {
  if (!input.lostVolume || input.paused) return null;
  const { why, successors } = input.lostVolume;
  return input.successors().some(({ id }) => successors.includes(id)) ? { why, isOverdue: true } : null;
}

/**
 * Calls for a failover if the standbys cannot get past damaged WAL. A switchover is no option, because it waits for them.
 * Without a replacement the server must not count as unresponsive, which would keep its synchronous set from changing.
 */
function failedDisk({ failedDisk: disk }: HealthInput): Symptom | null {
  return disk?.mayBeReplaced ? { why: disk.why, isOverdue: true } : null;
}

/**
 * Requests a switchover, or else warns, when the WAL volume is nearly full. A full one causes a PANIC, which loses
 * every session and any unreplicated commits.
 */
function fullVolume(input: HealthInput): Health | null {
  const { wal, paused } = input;
  if (wal === null || wal.reserveBytes === 0 || walRoomBytes(wal) >= 0) return null;
  const left = wal.freeBytes === 0 ? "no space or no inodes" : megabytes(wal.freeBytes);
  const why = `the WAL volume has ${left} left`;
  const target = paused ? null : withMostWalSpace(input.successors());
  if (target !== null) return { kind: "leave", why: `${why}, ${target.name} has more`, target: target.id };
  if (paused) return { kind: "warning", why: `${why}; failover is paused` };
  const unfit = input.successors().find(hasRoom);
  if (unfit?.lacksRetained) return { kind: "warning", why: `${why}, and ${howToGiveUpRetained(unfit.name)}` };
  const others = unfit ? `a switchover to ${unfit.name} needs an operator's consent` : "no standby has more room";
  return { kind: "warning", why: `${why}, and ${others}` };
}

function hasRoom({ walRoomBytes: room }: Successor): boolean {
  return room !== null && room >= leastRoomBytes;
}

/** The successor with the most free WAL space, if any has enough. */
function withMostWalSpace(successors: readonly Successor[]): Successor | null {
  const roomy = successors.filter(
    (successor) => hasRoom(successor) && !successor.needsConsent && !successor.lacksRetained,
  );
  return roomy.reduce<Successor | null>(
    (best, successor) => (best === null || (successor.walRoomBytes ?? 0) > (best.walRoomBytes ?? 0) ? successor : best),
    null,
  );
}

function megabytes(bytes: number): string {
  return `${Math.round(bytes / (1024 * 1024))} MB`;
}

/** Returns the electable members that were seen within a lease and stream from the current primary. */
export function successorsOf(
  state: ControlState,
  selfId: NodeId,
  gossip: HeardGossip,
  nowMs: Millis,
): readonly Successor[] {
  return state.members.flatMap((member) => {
    const heard = gossip.get(member.id);
    if (member.id === selfId || !isElectable(member) || heard === undefined) return [];
    const { state: seen, token, walRoomBytes: room = null, replayLsn } = heard.gossip;
    const isFit = nowMs - heard.receivedAtMs <= state.leaseMs && seen === "streaming";
    if (!isFit || !tokensEqual(token, state.current)) return [];
    const isUnfit = needsConsent({ state, gossip, now: nowMs }, member);
    return [
      {
        id: member.id,
        name: member.name,
        walRoomBytes: room,
        replayLsn,
        needsConsent: isUnfit,
        ...(lacksRetained({ state, gossip }, member.id) && { lacksRetained: true }),
      },
    ];
  });
}
