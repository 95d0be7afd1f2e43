/**
 * Chooses the backup and the timeline for a restore. Left to themselves, pgBackRest and PostgreSQL take the newest of each,
 * which after an earlier restore silently gives the data of another branch.
 */

import { compareLsn, type Lsn } from "../../../control/values/lsn.js";
import * as s from "../../../control/values/schema.js";
import type { Millis } from "../../../raft/types.js";
import {
  type BackupSet,
  type Branch,
  backupSetSchema,
  backupsOn,
  type History,
  joinContinued,
  type RepositoryContents,
  reaches,
  reachOf,
  segmentAt,
  segmentStart,
  timelineAt,
} from "./contents.js";
import { BackupError } from "./errors.js";
import { describeTarget, type RestoreTarget, type Stop, stopSchema } from "./target.js";
import { formatTime } from "./time.js";

export type { Stop };

export const restorePlanSchema = s.object({
  backup: backupSetSchema,
  /** Recovery follows the history of this timeline. */
  timeline: s.integer(1),
  stop: stopSchema,
  /** The end of the WAL that recovery could reach when the plan was made. */
  archivedToLsn: s.name,
  major: s.integer(1),
  systemIdentifier: s.name,
  superuser: s.name,
  /** The highest timeline in the repository. */
  newestTimeline: s.integer(1),
});
export type RestorePlan = s.Infer<typeof restorePlanSchema>;

/** The archive's file times come from the storage's clock. */
const clockToleranceMs = 60_000;
const listHint = '"pg_replica backup list" shows what can be restored.';
export const earlierBackupHint =
  'If that backup is damaged, a restore can start from an earlier one with --backup; see "pg_replica backup list".';

/**
 * @param chosen the history of the timeline that the operator named, if any
 * @param label the backup that the operator named, if any
 * @param neededThrough "latest" may end at an overtaken segment after this one
 * @throws BackupError
 */
export function choosePlan(
  contents: RepositoryContents,
  stop: Stop,
  nowMs: Millis,
  chosen?: History,
  label?: string,
  neededThrough = Number.POSITIVE_INFINITY,
): RestorePlan {
  if (stop.kind === "time" && stop.atMs > nowMs) throw unreachable(stop, "that time is in the future", "");
  const history = chosen ?? undisputed(historyFor(contents, stop));
  if (history === undefined) throw unreachable(stop, "the repository has no backup");
  const backups = backupsOn(history);
  const backup = backups.findLast((backup) => precedes(backup, stop) && backup.label === (label ?? backup.label));
  if (backup === undefined && label !== undefined)
    throw unreachable(stop, `the history of timeline ${history.timeline} has no backup "${label}" before it`);
  if (backup === undefined) {
    const [oldest] = backups;
    if (oldest === undefined) throw unreachable(stop, `timeline ${history.timeline} has no backup`);
    throw unreachable(stop, `the oldest backup ended at ${formatTime(oldest.stoppedAtMs)} (${oldest.stopLsn})`);
  }
  const archivedToLsn = requireWal(history, backup, stop, neededThrough);
  return planFrom(history, backup, { stop, archivedToLsn, newestTimeline: contents.newestTimeline });
}

export function planFrom(
  { database, timeline }: History,
  backup: BackupSet,
  rest: Pick<RestorePlan, "stop" | "archivedToLsn" | "newestTimeline">,
): RestorePlan {
  const { major, systemIdentifier, superuser } = database;
  return { backup, timeline, major, systemIdentifier, superuser, ...rest };
}

function undisputed(branch: Branch | undefined): History | undefined {
  if (branch?.rival === undefined) return branch;
  const message = `two clusters have written to this repository: the original on timeline ${branch.rival}, and one that was made from it on timeline ${branch.timeline}`;
  throw new BackupError("ambiguous-target", message, "Choose one with --timeline.");
}

function historyFor({ branches }: RepositoryContents, stop: Stop): Branch | undefined {
  if (stop.kind === "latest") return branches.at(-1);
  if (stop.kind === "time") {
    const joined = joinContinued(branches);
    return joined.findLast(({ startedAtMs }) => startedAtMs <= stop.atMs) ?? joined[0];
  }
  const reaching = branches.filter((branch) => {
    const backup = backupsOn(branch).findLast((backup) => precedes(backup, stop));
    if (backup === undefined) return false;
    const segment = segmentAt(branch, stop.lsn);
    const mayBeginGap =
      compareLsn(segmentStart(branch, segment), stop.lsn) === 0 &&
      branch.database.segments.has(branch.timeline, segment + 1);
    return reaches(branch, backup, mayBeginGap ? segment - 1 : segment);
  });
  const timelines = [...new Set(reaching.map((branch) => timelineAt(branch, stop.lsn)))];
  if (timelines.length <= 1) return reaching.at(-1) ?? branches.at(-1);
  const message = `WAL position ${stop.lsn} exists on timelines ${timelines.join(" and ")}, with different data`;
  throw new BackupError("ambiguous-target", message, "Choose one with --timeline, or specify a time.");
}

function precedes(backup: BackupSet, stop: Stop): boolean {
  if (stop.kind === "time") return backup.stoppedAtMs <= stop.atMs;
  return stop.kind === "latest" || compareLsn(backup.stopLsn, stop.lsn) <= 0;
}

/** Returns the end of the usable WAL. Only recovery can tell whether a commit follows a time in the last segments. */
function requireWal(history: History, backup: BackupSet, stop: Stop, neededThrough: number): Lsn {
  const { segment, archivedAtMs, hasLaterWal, isGap } = reachOf(history, backup);
  const end = segmentStart(history, segment);
  const limit = `the archive ${hasLaterWal ? "has a gap" : "ends"} at ${end}`;
  if (archivedAtMs === null || compareLsn(end, backup.stopLsn) < 0) {
    throw unreachable(stop, `${limit}, before the end of backup ${backup.label}`);
  }
  if (stop.kind === "latest" && !history.database.segments.has(history.timeline)) {
    const hint = "Wait for the archiver, or choose an earlier timeline with --timeline.";
    throw unreachable(stop, `no WAL of timeline ${history.timeline} has been archived`, hint);
  }
  const isBeyond =
    stop.kind === "time"
      ? stop.atMs > archivedAtMs + clockToleranceMs
      : stop.kind === "lsn"
        ? compareLsn(stop.lsn, end) >= (hasLaterWal ? 1 : 0)
        : isGap || (hasLaterWal && segment <= neededThrough);
  if (!isBeyond) return end;
  const cause = `${limit}, which was archived at ${formatTime(archivedAtMs)}`;
  if (!hasLaterWal) throw unreachable(stop, cause);
  const hint = `To give up every commit after the gap, restore with --to ${end} --timeline ${history.timeline}.`;
  const refusal = unreachable(stop, cause, hint);
  if (isGap || stop.kind !== "latest") throw refusal;
  const { segments } = history.database;
  const sinceMs = Math.min(...segments.timesFrom(history.timeline, segment + 1));
  throw new Overtaken(refusal, segment, segments.last(history.timeline) ?? segment, sinceMs);
}

/** A refusal because of a missing segment that may yet arrive. */
export class Overtaken extends BackupError {
  constructor(
    { code, message, hint }: BackupError,
    readonly missing: number,
    /** The archive's last segment. */
    readonly last: number,
    /** When the first of the later ones arrived. */
    readonly sinceMs: Millis,
  ) {
    super(code, message, hint);
  }
}

export function unreachable(target: RestoreTarget, cause: string, hint = listHint): BackupError {
  return new BackupError("unreachable-target", `cannot restore to ${describeTarget(target)}: ${cause}`, hint);
}

export function describePlan({ backup, timeline, stop }: RestorePlan): string {
  const taken = formatTime(backup.stoppedAtMs);
  return `restore backup ${backup.label} of ${taken}, and replay timeline ${timeline} up to ${describeTarget(stop)}`;
}
