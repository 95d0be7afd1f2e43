/**
 * A single timer for the next tick. A wakeup costs more than the tick itself, and postponing a timer does not avoid it,
 * because the runtime keeps the earliest deadline that it gave the kernel. A postponed tick therefore leaves the timer
 * alone; the timer fires once and is set again for the remainder.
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

  /** Schedules the next tick, replacing any earlier schedule. */
  next(afterMs: number): void {
    const nowMs = this.#clock.now();
    this.#dueMs = nowMs + afterMs;
    if (this.#stopTimer !== null && this.#firesAtMs <= this.#dueMs) return;
    this.#sleep(nowMs);
  }

  /** Brings the next tick forward if it is more than `ms` away. */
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
    // Allow 1 ms, because the timer's clock may be slightly ahead.
    if (nowMs < this.#dueMs - 1) this.#sleep(nowMs);
    else this.#tick();
  }
}
