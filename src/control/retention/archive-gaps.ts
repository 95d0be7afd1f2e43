/** Finds the notices of WAL that a restore may be unable to pass. */
import type { ControlState, HistoryEntry } from "../state/control-state.js";
import type { Lsn } from "../values/lsn.js";

export function lastGap(history: readonly HistoryEntry[]): { atMs: number; problem: string } | undefined {
  return history
    .flatMap(({ atMs, fact }) => (fact?.kind === "archiveGap" ? { atMs, problem: fact.problem } : []))
    .at(-1);
}

/** Unlike a missing file, a damaged one does not show in a listing of the archive. */
export function lastDamageNotice(history: readonly HistoryEntry[]): HistoryEntry | undefined {
  return history.findLast(({ fact }) => fact?.kind === "archiveGap" && fact.damagedAfter !== undefined);
}

/** The positions in those notices, each with the timeline of the primary at the time. */
export function reportedDamage({ history, promotions }: ControlState): Array<{ timeline: number; lsn: Lsn }> {
  return history.flatMap((entry) => {
    const lsn = entry.fact?.kind === "archiveGap" ? entry.fact.damagedAfter : undefined;
    if (lsn === undefined) return [];
    const timeline = promotions.findLast(
      (promotion) => promotion.timeline !== null && promotion.token.index < entry.index,
    )?.timeline;
    return timeline ? [{ timeline, lsn }] : [];
  });
}
