/** Pauses that grow with each failure in a row, or with the length of a wait. */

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

/** The pause between two looks at something that a user is waiting for. It adds little to a short wait, and costs little in a long one. */
export function pollPauseMs(waitedMs: number): number {
  return Math.min(Math.round(25 + waitedMs / 40), 200);
}
