import type { Clock } from "../../../src/agent/runtime/clock.js";

/** A clock that jumps from one timer to the next, and only when the test asks it to. */
export class SteppedClock implements Clock {
  nowMs = 0;
  readonly #timers = new Set<{ readonly dueMs: number; readonly run: () => void }>();

  /** @param wallOffsetMs added to the wall clock, which can be set back */
  constructor(public wallOffsetMs = 0) {}

  readonly now = () => this.nowMs;
  readonly bootMs = this.now;
  readonly wallMs = () => this.nowMs + this.wallOffsetMs;

  readonly after = (ms: number, run: () => void) => {
    const timer = { dueMs: this.nowMs + ms, run };
    this.#timers.add(timer);
    return () => void this.#timers.delete(timer);
  };

  async advance(ms: number): Promise<void> {
    const untilMs = this.nowMs + ms;
    do await new Promise(setImmediate);
    while (this.#runNext(untilMs));
    this.nowMs = untilMs;
  }

  /** Runs timers until `work` settles. @throws if that takes more than `limitMs` on this clock */
  async finish<T>(work: Promise<T>, limitMs = 120_000): Promise<T> {
    const untilMs = this.nowMs + limitMs;
    let isSettled = false;
    void Promise.allSettled([work]).then(() => {
      isSettled = true;
    });
    do await new Promise(setImmediate);
    while (!isSettled && this.#runNext(untilMs));
    if (!isSettled) throw new Error("the work did not finish");
    return work;
  }

  #runNext(untilMs: number): boolean {
    const [next] = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs);
    if (next === undefined || next.dueMs > untilMs) return false;
    this.#timers.delete(next);
    this.nowMs = Math.max(this.nowMs, next.dueMs);
    next.run();
    return true;
  }
}
