import assert from "node:assert/strict";
import { setImmediate } from "node:timers/promises";
import type { Clock } from "../../../../src/agent/runtime/clock.js";

/** SQL and the CLI wait this long for a command. */
const patienceMs = 30_000;

/** A clock that jumps to the next timer whenever nothing else can run. */
export class VirtualClock implements Clock {
  nowMs = 0;
  readonly #timers = new Set<{ readonly atMs: number; readonly run: () => void }>();

  readonly now = () => this.nowMs;
  readonly bootMs = this.now;
  readonly wallMs = this.now;

  readonly after = (ms: number, run: () => void) => {
    const timer = { atMs: this.nowMs + ms, run };
    this.#timers.add(timer);
    return () => void this.#timers.delete(timer);
  };

  /** Runs timers until `work` has settled. Fails if a user would have given up by then. */
  async finish<T>(work: Promise<T>): Promise<T> {
    const untilMs = this.nowMs + patienceMs;
    const settled = Promise.allSettled([work]);
    while (!(await Promise.race([settled, setImmediate(false)]))) {
      const [next] = [...this.#timers].sort((a, b) => a.atMs - b.atMs);
      assert.ok(next !== undefined && next.atMs <= untilMs, "the command does not finish in time");
      this.#timers.delete(next);
      this.nowMs = next.atMs;
      next.run();
    }
    return work;
  }
}
