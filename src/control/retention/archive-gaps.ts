/** Notices of WAL that a restore may be unable to pass. Older members could not decode a new entry, so their text identifies them. */
import type { ControlState, HistoryEntry } from "../state/control-state.js";
import type { Lsn } from "../values/lsn.js";

/** Ends each such notice. */
export const gapAdvice = "; if the archive has a gap there, take a new base backup";

const damageAdvice = `, so the archived copy of that WAL may be damaged too${gapAdvice}`;

/** Completes a sentence that begins with a standby's name. Members of other releases read it, so it must not change. */
export function describeDamagedWal(lsn: Lsn): string {
  return `keeps receiving damaged WAL after ${lsn} and needs a re-clone${damageAdvice}`;
}

export function lastGapNotice(history: readonly HistoryEntry[]): HistoryEntry | undefined {
  return lastEndingWith(history, gapAdvice);
}

/** Unlike a missing file, a damaged one does not show in a listing of the archive. */
export function lastDamageNotice(history: readonly HistoryEntry[]): HistoryEntry | undefined {
  return lastEndingWith(history, damageAdvice);
}

/** The positions in those notices, each with the timeline of the primary at the time. */
export function reportedDamage({ history, promotions }: ControlState): Array<{ timeline: number; lsn: Lsn }> {
  return history.flatMap((entry) => {
    if (lastDamageNotice([entry]) === undefined) return [];
    const lsn = / after ([0-9A-F]+\/[0-9A-F]+)/.exec(entry.text)?.[1];
    const timeline = promotions.findLast((one) => one.timeline !== null && one.token.index < entry.index)?.timeline;
    return lsn !== undefined && timeline ? [{ timeline, lsn }] : [];
  });
}

function lastEndingWith(history: readonly HistoryEntry[], ending: string): HistoryEntry | undefined {
  return history.findLast(({ kind, text }) => kind === "notice" && text.endsWith(`${ending}.`));
}
