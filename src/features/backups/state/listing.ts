/** What can be restored from a repository. */
import { formatLsn, parseLsn } from "../../../control/values/lsn.js";
import {
  type BackupSet,
  backupsOn,
  damageAfter,
  type History,
  joinContinued,
  oldestRecoverable,
  type RepositoryContents,
  reaches,
  reachOf,
  segmentAt,
} from "./contents.js";
import type { BackupKind, Range } from "./record.js";
import { formatTime } from "./time.js";

/** The period that can be restored. The end is when the last segment was archived, so the last commit is earlier. */
export function rangeOf(history: History): Range | null {
  const oldest = oldestRecoverable(history);
  if (oldest === undefined) return null;
  const fromMs = oldest.stoppedAtMs;
  return { fromMs, untilMs: Math.max(fromMs, reachOf(history, oldest).archivedAtMs ?? 0) };
}

const nextSecond = (atMs: number) => Math.ceil(atMs / 1000) * 1000;

/** The backups that belong to a branch, and have the WAL that makes them consistent. Oldest first. */
export function restorableBackups({ databases, branches }: RepositoryContents, kind?: BackupKind): BackupSet[] {
  const counts = (history: History, backup: BackupSet) =>
    backup.kind === (kind ?? backup.kind) &&
    reaches(history, backup, segmentAt(history, formatLsn(parseLsn(backup.stopLsn) - 1n)));
  const found = new Set(branches.flatMap((branch) => backupsOn(branch).filter((backup) => counts(branch, backup))));
  return databases.flatMap(({ backups }) => backups.filter((backup) => found.has(backup)));
}

export function describeDamage(label: string): string {
  return `backup ${label} contains pages with invalid checksums`;
}

export function describeDoubt(label: string, doubt: string): string {
  return `in a restore of backup ${label}, ${doubt}`;
}

export function listContents(contents: RepositoryContents) {
  const { databases, branches } = contents;
  const restorable = new Set(restorableBackups(contents));
  const warnings = databases.flatMap(({ backups: sets, damaged = [], incomplete = [], doubts = [] }) => [
    ...incomplete.map((label) => `backup ${label} cannot be restored: files that it needs have been removed`),
    ...sets
      .filter((backup) => !restorable.has(backup))
      .map(({ label }) => `backup ${label} is not listed: it lacks its WAL, or is not of the cluster's history`),
    ...damaged.map(describeDamage),
    ...[...doubts].map(([label, doubt]) => describeDoubt(label, doubt)),
  ]);
  const damagedWal = branches.flatMap((branch) => backupsOn(branch).flatMap((backup) => damageAfter(branch, backup)));
  for (const { timeline, lsn } of new Set(damagedWal)) {
    const outlook =
      "so only times after the next backup are listed; a target before that position can still be restored";
    warnings.push(`the WAL after ${lsn} on timeline ${timeline} may be damaged, ${outlook}`);
  }
  const backups = databases.flatMap(({ major, backups: sets }) =>
    sets
      .filter((backup) => restorable.has(backup))
      .map(({ label, kind, stoppedAtMs, timeline, stopLsn, bytes, storedBytes }) => ({
        label,
        type: kind,
        finished: formatTime(stoppedAtMs),
        postgresql: major,
        timeline,
        stop_lsn: stopLsn,
        bytes,
        stored_bytes: storedBytes,
      })),
  );
  const recoverable = joinContinued(branches).flatMap((branch, index) => {
    const range = rangeOf(branch);
    if (range === null) return [];
    // A time belongs to the branch that was the cluster's then.
    const fromMs = index === 0 ? range.fromMs : Math.max(range.fromMs, nextSecond(branch.startedAtMs));
    return [
      { timeline: branch.timeline, from: formatTime(fromMs), until: formatTime(Math.max(fromMs, range.untilMs)) },
    ];
  });
  return { backups, recoverable, warnings };
}
