/** What can be restored from a repository, and what retention may remove. */
import { backupsOn, type History, oldestRecoverable, type RepositoryContents, reachOf } from "./contents.js";
import type { Range } from "./record.js";
import { formatTime } from "./time.js";

/** The period in which every moment can be restored. The end is when the last segment was archived. */
export function rangeOf(history: History): Range | null {
  const oldest = oldestRecoverable(history);
  if (oldest === undefined) return null;
  const fromMs = oldest.stoppedAtMs;
  return { fromMs, untilMs: Math.max(fromMs, reachOf(history, oldest).archivedAtMs ?? 0) };
}

export function listContents({ databases, branches }: RepositoryContents) {
  const backups = databases.flatMap(({ major, backups: sets }) =>
    sets.map(({ label, kind, stoppedAtMs, timeline, stopLsn, bytes, storedBytes }) => ({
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
  const recoverable = branches.flatMap((branch, index) => {
    const range = rangeOf(branch);
    if (range === null) return [];
    // A time belongs to the branch that was the cluster's then.
    const fromMs = index === 0 ? range.fromMs : Math.max(range.fromMs, Math.ceil(branch.startedAtMs / 1000) * 1000);
    return [
      { timeline: branch.timeline, from: formatTime(fromMs), until: formatTime(Math.max(fromMs, range.untilMs)) },
    ];
  });
  return { backups, recoverable };
}

/** pgBackRest counts every full backup, even one of a replaced primary that no history contains. */
export function fullBackupsToKeep({ databases, branches }: RepositoryContents, usable: number): number {
  const isUsable = new Set(branches.flatMap(backupsOn));
  const newestFirst = databases.flatMap(({ backups }) => backups.filter(({ kind }) => kind === "full")).reverse();
  const last = newestFirst.filter((backup) => isUsable.has(backup))[usable - 1];
  return last === undefined ? Math.max(usable, newestFirst.length) : newestFirst.indexOf(last) + 1;
}
