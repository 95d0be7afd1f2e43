/**
 * One timer for the next tick. To be woken costs a process more than what it does then, and a timer that was put off wakes it
 * all the same: the runtime asks the kernel for the earliest time that it was ever told of. So a tick is put off without
 * touching the timer, which then fires once and sleeps on.
 */
import type { Clock } from "./clock.js";

export class Ticker {
  readonly #tick: () => void;
  readonly #clock: Clock;
  #stopTimer: (() => void) | null = null;
  #firesAtMs = 0;
  #dueMs = 0;

  constructor(tick: () => void, clock: Clock) {
    this.#tick = tick;
    this.#clock = clock;
  }

  /** The next tick comes after this long, whatever was said before. */
  next(afterMs: number): void {
    const nowMs = this.#clock.now();
    this.#dueMs = nowMs + afterMs;
    if (this.#stopTimer !== null && this.#firesAtMs <= this.#dueMs) return;
    this.#sleep(nowMs);
  }

  /** The next tick comes after this long at the latest. */
  within(ms: number): void {
    if (this.#stopTimer !== null && this.#clock.now() + ms < this.#dueMs) this.next(ms);
  }

  stop(): void {
    this.#stopTimer?.();
    this.#stopTimer = null;
  }

  #sleep(nowMs: number): void {
    this.stop();
    this.#firesAtMs = this.#dueMs;
    this.#stopTimer = this.#clock.after(this.#dueMs - nowMs, () => this.#fired());
  }

  #fired(): void {
    this.#stopTimer = null;
    const nowMs = this.#clock.now();
    // The timer's own clock may be a moment ahead.
    if (nowMs < this.#dueMs - 1) this.#sleep(nowMs);
    else this.#tick();
  }
}
