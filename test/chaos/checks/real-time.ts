// Checks that reads on the primary respect real-time order (invariant read-needs-lease). Pure.
import type { Lapse } from "../promise.js";

/** One client inserts increasing numbers, one at a time. A read returns the highest. */
export interface CounterWrite {
  readonly id: number;
  readonly ackedMs: number;
}

export interface CounterRead {
  readonly server: string;
  readonly sentMs: number;
  readonly answeredMs: number;
  /** 0 if there was no number yet. */
  readonly value: number;
}

/**
 * Returns the first read that was stale, and the first that saw a commit which was lost.
 * @param writes the acknowledged ones, in their order
 * @param kept the numbers that are there at the end
 * @param lapses when quorum mode was not in force; a failover in one can remove whatever was written before, and
 *   a read in one can be stale
 */
export function checkRealTimeOrder(
  writes: readonly CounterWrite[],
  reads: readonly CounterRead[],
  kept: ReadonlySet<number>,
  lapses: readonly Lapse[],
): string[] {
  const promisedSinceMs = Math.max(0, ...lapses.map(({ toMs }) => toMs));
  const judged = reads.filter(({ sentMs }) => sentMs > promisedSinceMs);
  const promised = writes.filter(({ ackedMs }) => ackedMs > promisedSinceMs);
  const earlier = reads.filter(
    ({ sentMs, answeredMs }) =>
      lapses.every(({ fromMs, toMs }) => answeredMs < fromMs || sentMs > toMs) && sentMs <= promisedSinceMs,
  );
  const stale = [...earlier, ...judged].flatMap(({ server, sentMs, value }) => {
    const missed = (sentMs > promisedSinceMs ? promised : writes).find(({ id }) => id > value);
    if (missed === undefined || missed.ackedMs >= sentMs) return [];
    const ageMs = (sentMs - missed.ackedMs).toFixed();
    return `a read on ${server} returned ${value}, although ${missed.id} had been acknowledged ${ageMs} ms before it was sent`;
  });
  const lost = judged
    .filter(({ value }) => value !== 0 && !kept.has(value))
    .map(({ server, value }) => `a read on ${server} returned ${value}, which was lost afterwards`);
  return [...stale.slice(0, 1), ...lost.slice(0, 1)];
}
