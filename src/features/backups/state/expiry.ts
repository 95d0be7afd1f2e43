/** Decides which backups are removed. Removing a full backup also removes the backups that depend on it. */
import type { Millis } from "../../../raft/types.js";
import { type BackupSet, backupsOn, type History, type RepositoryContents } from "./contents.js";
import { restorableBackups } from "./listing.js";
import { defaultDays, type Keep } from "./policy.js";

export interface Retention {
  readonly keep: Keep;
  /** False while `keep` is only the default. */
  readonly isChosen: boolean;
  /** The newest full backup that the cluster has accepted. A later one may be a replaced primary's. */
  readonly accepted: string | null;
  /** The last backup that passed a verification, if the cluster relies on those. */
  readonly verified: string | null;
}

export interface Expiry {
  /** Labels of full backups, oldest first. */
  readonly expired: readonly string[];
  /** Those beyond `keep` that never expire, because pg_replica did not take them. */
  readonly foreign: readonly string[];
}

/** How long the history that a restore or an upgrade has replaced stays restorable. */
export const undoMs = 7 * 86_400_000;

const fullOf = (label: string) => label.replace(/_.*/, "");

/**
 * Chooses the full backups to remove. Returns null if the repository lacks the accepted backup, in which case nothing
 * may be removed.
 *
 * For example, take the full backups A, B, C and D, oldest first, of which the cluster has accepted C.
 *
 * - Keeping 2 backups removes only A. D stays but does not count, because a replaced primary may have taken it.
 * - Keeping 7 days, where A, B and C ended 15, 8 and 1 days ago, also removes only A. Restoring to 7 days ago needs B.
 *
 * In both cases, A stays if it is the last sound backup, is the last verified one, or is needed to undo a recent
 * restore or upgrade. While `keep` is only the default, A also stays if the last 7 days need it, or if pg_replica did
 * not take it.
 */
export function chooseExpiry(contents: RepositoryContents, retention: Retention, nowMs: Millis): Expiry | null {
  const { keep, isChosen, accepted, verified } = retention;
  const { databases, branches } = contents;
  const backups = databases.flatMap((database) => database.backups);
  const fulls = backups.filter(({ kind }) => kind === "full");
  const restorable = restorableBackups(contents, "full");
  const counted = restorable.slice(0, restorable.findIndex(({ label }) => label === accepted) + 1);
  if (counted.length === 0) return null;
  const beyond = ({ amount, unit }: Keep) => {
    const oldestKept =
      unit === "days"
        ? counted.findLast(({ stoppedAtMs }) => stoppedAtMs < nowMs - amount * 86_400_000)
        : counted.at(-amount);
    return fulls.slice(0, oldestKept === undefined ? 0 : fulls.indexOf(oldestKept)).map(({ label }) => label);
  };

  const isSound = ({ label }: BackupSet) => !databases.some(({ damaged }) => damaged?.includes(label));
  /** The last sound backup that is on all of these histories, or else the last one. */
  const bestOn = (...histories: readonly History[]) => {
    const shared = counted.filter((backup) => histories.every((history) => backupsOn(history).includes(backup)));
    return (shared.findLast(isSound) ?? shared.at(-1))?.label;
  };
  const forUndoing = branches.flatMap((left, index) => {
    const next = branches[index + 1];
    return next !== undefined && nowMs - next.startedAtMs < undoMs ? [bestOn(left), bestOn(left, next)] : [];
  });
  const needed = [bestOn(), bestOn(...branches.slice(-1)), ...forUndoing, verified && fullOf(verified)];
  const surplus = beyond(keep).filter((label) => !needed.includes(label));
  if (isChosen) return { expired: surplus, foreign: [] };
  const isForeign = (full: string) => backups.some(({ label, job }) => job === null && fullOf(label) === full);
  const old = beyond(defaultDays);
  return {
    expired: surplus.filter((label) => old.includes(label) && !isForeign(label)),
    foreign: surplus.filter(isForeign),
  };
}
