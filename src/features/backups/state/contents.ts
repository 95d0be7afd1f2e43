/** What a repository holds, and which backups and WAL belong to which history. */

import * as v from "valibot";
import { compareLsn, formatLsn, type Lsn, parseLsn } from "../../../control/values/lsn.js";
import * as s from "../../../control/values/schema.js";
import type { Millis } from "../../../raft/types.js";
import { backupKinds } from "./record.js";
import type { ArchivedSegments } from "./segments.js";
import { overtakingLimit } from "./transfers.js";

export const backupSetSchema = s.object({
  label: s.name,
  kind: v.picklist(backupKinds),
  timeline: s.integer(1),
  startLsn: s.name,
  stopLsn: s.name,
  /** Rounded up to a second, so that the backup can be restored to this time. */
  stoppedAtMs: s.millis,
  /** The size of the restored database. */
  bytes: s.counter,
  /** What this backup added to the repository. */
  storedBytes: s.counter,
  /** Identifies the job that took it; null for a backup that was taken with pgBackRest alone. */
  job: v.nullable(s.text),
});
export type BackupSet = s.Infer<typeof backupSetSchema>;

/** A record that replay cannot pass. It begins at `lsn` in the history of `timeline`. */
export interface WalDamage {
  readonly timeline: number;
  readonly lsn: Lsn;
}

/** One major version of the database. An upgrade adds another. */
export interface StoredDatabase {
  /** Its directory in the archive, such as "15-1". */
  readonly archiveId: string;
  readonly major: number;
  readonly systemIdentifier: string;
  readonly segmentBytes: number;
  readonly superuser: string;
  /** Oldest first. */
  readonly backups: readonly BackupSet[];
  /** The labels of those in which pgBackRest found invalid pages. */
  readonly damaged?: readonly string[];
  /** The labels of other backups, which pgBackRest still lists although their files are gone. */
  readonly incomplete?: readonly string[];
  /** By label, a sentence about the databases that a restore may get wrong. */
  readonly doubts?: ReadonlyMap<string, string>;
  /** By label, the architecture on which a backup was taken, if it records that. */
  readonly architectures?: ReadonlyMap<string, string>;
  /** What the cluster has found. The archive's copy of that WAL may still be sound, so a restore is not refused. */
  readonly damagedWal?: readonly WalDamage[];
  readonly segments: ArchivedSegments;
  /** Set if several segments are archived at once. Those from this one on may still be on their way. */
  readonly unsentFrom?: number | undefined;
}

/** A timeline with its ancestors. */
export interface History {
  readonly database: StoredDatabase;
  readonly timeline: number;
  /** Where each ancestor was left, oldest first. */
  readonly forks: ReadonlyArray<{ readonly timeline: number; readonly lsn: Lsn }>;
}

/** The timelines from one restore or upgrade to the next. Failovers connect them, so the last one stands for all. */
export interface Branch extends History {
  readonly startedAtMs: Millis;
  /** See `writerOf`. */
  readonly writer?: string | undefined;
  /** See `rivalOf`. */
  readonly rival?: number | undefined;
}

export interface RepositoryContents {
  /** Oldest first, as are the branches. */
  readonly databases: readonly StoredDatabase[];
  readonly branches: readonly Branch[];
  /** The highest timeline that has any file. */
  readonly newestTimeline: number;
}

/** When a timeline became the cluster's. `branch` is null if no agent recorded that, and the time is then an estimate. */
export interface Period {
  readonly timeline: number;
  readonly startedAtMs: Millis;
  readonly branch: string | null;
}

/**
 * Returns each branch's start and its last timeline with WAL. A timeline without a record may come from a restore. It
 * therefore forms a branch of its own, unless it lies between two timelines of one branch.
 */
export function groupPeriods(periods: readonly Period[], hasWal: (timeline: number) => boolean): Period[] {
  const sorted = periods.toSorted((a, b) => a.timeline - b.timeline);
  const branches: Period[] = [];
  for (const [index, period] of sorted.entries()) {
    const last = branches.at(-1);
    const branch = sorted.slice(index).find((later) => later.branch !== null)?.branch;
    if (last !== undefined && last.branch === branch) {
      if (hasWal(period.timeline)) branches[branches.length - 1] = { ...last, timeline: period.timeline };
    } else if (period.branch !== null || hasWal(period.timeline)) {
      branches.push(period);
    }
  }
  return branches;
}

/** A backup that ended after its timeline was left has changes that the history lacks. */
export function isOnHistory({ timeline, forks }: Omit<History, "database">, backup: BackupSet): boolean {
  const left = forks.find((fork) => fork.timeline === backup.timeline);
  return backup.timeline === timeline || (left !== undefined && compareLsn(backup.stopLsn, left.lsn) <= 0);
}

/** Oldest first. */
export function backupsOn(history: History): BackupSet[] {
  return history.database.backups.filter((backup) => isOnHistory(history, backup));
}

/** The timeline that wrote the WAL just before `lsn`. */
export function timelineAt({ timeline, forks }: History, lsn: Lsn): number {
  return forks.find((fork) => compareLsn(lsn, fork.lsn) <= 0)?.timeline ?? timeline;
}

export function segmentAt({ database }: History, lsn: Lsn): number {
  return Number(parseLsn(lsn) / BigInt(database.segmentBytes));
}

export function segmentStart({ database }: History, segment: number): Lsn {
  return formatLsn(BigInt(segment) * BigInt(database.segmentBytes));
}

/** A segment in which the timeline changed is complete only on the new one. */
export function timelineOfSegment(history: History, segment: number): number {
  return history.forks.find(({ lsn }) => segment < segmentAt(history, lsn))?.timeline ?? history.timeline;
}

export interface Reach {
  /** The first segment that the archive lacks. */
  readonly segment: number;
  /** When the one before it was archived, or null if there is none. */
  readonly archivedAtMs: Millis | null;
  /** True if the archive has later WAL of this history. */
  readonly hasLaterWal: boolean;
  /** True unless that WAL may only have overtaken the missing segment. */
  readonly isGap: boolean;
}

/** How far recovery from `backup` can get. */
export function reachOf(history: History, backup: BackupSet): Reach {
  const { segments } = history.database;
  let segment = segmentAt(history, backup.startLsn);
  let archivedAtMs: Millis | null = null;
  for (; ; segment += 1) {
    const atMs = segments.archivedAt(timelineOfSegment(history, segment), segment);
    if (atMs === undefined) break;
    archivedAtMs = atMs;
  }
  const hasLaterWal = segments.has(history.timeline, segment + 1);
  return { segment, archivedAtMs, hasLaterWal, isGap: hasLaterWal && !isOvertaken(history, segment) };
}

/**
 * For example, segments 7 to 10 are sent together, and a listing shows 7, 9 and 10. What can be restored then ends after 7,
 * as it would if they were sent in turn.
 */
function isOvertaken(history: History, missing: number): boolean {
  const { unsentFrom = Number.POSITIVE_INFINITY, segments } = history.database;
  if (missing < unsentFrom || backupsOn(history).some(({ startLsn }) => segmentAt(history, startLsn) > missing))
    return false;
  if (segments.has(history.timeline, missing + 1 + overtakingLimit.segments)) return false;
  const times = segments.timesFrom(history.timeline, missing + 1);
  return Math.max(...times) - Math.min(...times) <= overtakingLimit.ms;
}

/** True if the archive has the segments from the start of `backup` through `last`. */
export function reaches(history: History, backup: BackupSet, last: number): boolean {
  for (let segment = segmentAt(history, backup.startLsn); segment <= last; segment += 1)
    if (history.database.segments.archivedAt(timelineOfSegment(history, segment), segment) === undefined) return false;
  return true;
}

/** The damage that recovery from `backup` would meet. */
export function damageAfter({ database, timeline, forks }: History, backup: BackupSet): WalDamage[] {
  return (database.damagedWal ?? []).filter((damage) => {
    const left = forks.find((fork) => fork.timeline === damage.timeline);
    const isInHistory = damage.timeline === timeline || (left !== undefined && compareLsn(damage.lsn, left.lsn) < 0);
    return isInHistory && compareLsn(damage.lsn, backup.startLsn) >= 0;
  });
}

/** The oldest backup from which recovery reaches the end of the archive. */
export function oldestRecoverable(history: History): BackupSet | undefined {
  return backupsOn(history).find((backup) => {
    const { isGap, archivedAtMs } = reachOf(history, backup);
    return !isGap && archivedAtMs !== null && damageAfter(history, backup).length === 0;
  });
}

/**
 * Joins each branch to a successor that abandoned none of its archived WAL, as after force-quorum. The last commits before
 * such a change are in a segment that only the successor has completed.
 */
export function joinContinued(branches: readonly Branch[]): Branch[] {
  const joined: Branch[] = [];
  for (const branch of branches) {
    const last = joined.at(-1);
    if (last === undefined || !continues(branch, last)) joined.push(branch);
    else joined[joined.length - 1] = { ...branch, startedAtMs: last.startedAtMs };
  }
  return joined;
}

function continues(next: Branch, earlier: Branch): boolean {
  const fork = next.forks.find(({ timeline }) => timeline === earlier.timeline);
  const backup = backupsOn(earlier).at(-1);
  if (next.database !== earlier.database || next.rival !== undefined || !fork || !backup) return false;
  const left = segmentAt(next, fork.lsn);
  return !earlier.database.segments.has(earlier.timeline, left) && reaches(next, backup, left);
}
