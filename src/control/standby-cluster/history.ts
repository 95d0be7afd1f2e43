/**
 * Compares two servers' timeline histories. The Raft log knows nothing of an upstream's promotions, so it cannot tell whether
 * a node of a standby cluster has diverged.
 */

import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";

export interface WalPoint {
  readonly timeline: number;
  readonly lsn: Lsn;
}

export interface TimelineHistory {
  readonly timeline: number;
  /** Each ancestor with the position at which it was left, oldest first. */
  readonly ancestors: readonly WalPoint[];
}

/** A server's history and the end of its WAL. */
export type WalHistory = TimelineHistory & WalPoint;

function pointsOf({ ancestors, timeline, lsn }: WalHistory): WalPoint[] {
  return [...ancestors, { timeline, lsn }];
}

/**
 * For each timeline that both histories name, the last position that both servers have on it; newest first. Two promotions
 * can produce the same number and switch point, so a point is shared only if the WAL before it is also equal.
 */
export function commonPoints(own: WalHistory, source: WalHistory): WalPoint[] {
  const theirs = pointsOf(source);
  const common: WalPoint[] = [];
  for (const [index, ours] of pointsOf(own).entries()) {
    const other = theirs[index];
    if (other?.timeline !== ours.timeline) break;
    const order = compareLsn(ours.lsn, other.lsn);
    common.unshift(order <= 0 ? ours : other);
    if (order !== 0) break;
  }
  return common;
}

/** How a node's WAL relates to a source's. "behind" includes having exactly the same WAL. */
export type Relation = "behind" | "ahead" | "diverged" | "unrelated";

/** @param shared the last point up to which both servers have the same WAL */
export function relationOf(own: WalHistory, source: WalHistory, shared: WalPoint | null): Relation {
  if (shared === null) return "unrelated";
  if (compareLsn(shared.lsn, own.lsn) >= 0) return "behind";
  return shared.timeline === source.timeline && compareLsn(shared.lsn, source.lsn) >= 0 ? "ahead" : "diverged";
}

/**
 * True if a standby is heading for a timeline that `source` has abandoned. PostgreSQL aims for its newest history file, and
 * never replaces a file that it has.
 */
export function targetsAbandonedTimeline(target: TimelineHistory, source: WalHistory): boolean {
  const shorter = Math.min(target.ancestors.length, source.ancestors.length);
  // The target is abandoned if the source has continued past the point at which the target leaves the source's
  // timeline.
  const leavesAt = target.ancestors[source.ancestors.length]?.lsn;
  if (leavesAt !== undefined && compareLsn(leavesAt, source.lsn) < 0) return true;
  const timelineAt = ({ ancestors, timeline }: TimelineHistory, index: number) =>
    ancestors[index]?.timeline ?? timeline;
  const isSameFork = ({ timeline, lsn }: WalPoint, index: number) =>
    timeline === source.ancestors[index]?.timeline && compareLsn(lsn, source.ancestors[index].lsn) === 0;
  return (
    !target.ancestors.slice(0, shorter).every(isSameFork) || timelineAt(target, shorter) !== timelineAt(source, shorter)
  );
}

/** Orders by timeline, then by position. */
export function comparePoints(a: WalPoint, b: WalPoint): number {
  return a.timeline - b.timeline || compareLsn(a.lsn, b.lsn);
}

/** True if a server at `point` can continue with the WAL of `history`, judging by timeline numbers. */
export function isOnHistory(point: WalPoint, history: WalHistory): boolean {
  if (point.timeline === history.timeline) return true;
  return history.ancestors.some(({ timeline, lsn }) => timeline === point.timeline && compareLsn(point.lsn, lsn) <= 0);
}
