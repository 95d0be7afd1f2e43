/** The rule for receiving, replay, archiving and slot copies: an activity is stalled if it has work and does not advance. */
import type { Millis } from "../../../raft/types.js";

/** Above the default max_standby_streaming_delay of 30 s, within which PostgreSQL ends a conflict by itself. */
export const stallLimitMs = 40_000;

/** How a finding states the limit. It never gives the time so far, because every change of its text is gossiped. */
export function forOver(limitMs: Millis): string {
  return `for over ${limitMs / 1000} s`;
}

export class StallTimer {
  #position: string | null = null;
  #sinceMs: Millis = 0;

  /**
   * @param position changes whenever the activity advances; null while it has no work
   * @param nowMs the agent's active time, so that a suspended machine does not blame its server
   * @returns how long work has been waiting at this position
   */
  observe(position: string | null, nowMs: Millis): Millis {
    if (position === null || position !== this.#position) this.#sinceMs = nowMs;
    this.#position = position;
    return nowMs - this.#sinceMs;
  }
}
