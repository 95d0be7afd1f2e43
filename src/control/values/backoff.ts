/** Pauses that grow with each failure in a row. */

export interface Backoff {
  readonly firstMs: number;
  readonly longestMs: number;
  /** The default is 2. */
  readonly factor?: number;
}

/** @param lastMs the pause after the previous failure, or null if this is the first */
export function nextPauseMs({ firstMs, longestMs, factor = 2 }: Backoff, lastMs: number | null): number {
  return lastMs === null ? firstMs : Math.min(factor * lastMs, longestMs);
}
