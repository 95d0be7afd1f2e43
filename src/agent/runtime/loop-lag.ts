/** How long the worst lag is remembered. */
const memoryMs = 10_000;

export class LoopLag {
  readonly #now: () => number;
  /** How often `tick()` is called when nothing is late. */
  tickMs = 50;
  #activeMs = 0;
  /** Null before the first tick: time spent joining the cluster is not event loop lag. */
  #lastMs: number | null = null;
  #worst: { readonly lagMs: number; readonly atMs: number } = { lagMs: 0, atMs: 0 };

  constructor(
    readonly onLag: (lagMs: number) => void,
    now: () => number,
  ) {
    this.#now = now;
  }

  /** @param withinMs the expected interval since the previous tick */
  tick(withinMs: number = this.tickMs): void {
    const nowMs = this.#now();
    const passedMs = this.#lastMs === null ? withinMs : nowMs - this.#lastMs;
    this.#lastMs = nowMs;
    // Cap the increment, so that a stall does not count as running time.
    this.#activeMs += Math.min(passedMs, withinMs + this.tickMs);
    const lagMs = Math.max(0, passedMs - withinMs);
    if (lagMs >= this.#worst.lagMs || nowMs - this.#worst.atMs > memoryMs) this.#worst = { lagMs, atMs: nowMs };
    this.onLag(lagMs);
  }

  /** The time for which this process has run, excluding stalls. */
  get activeMs(): number {
    return this.#activeMs;
  }

  /** The longest recent stall of the event loop. */
  get worstLagMs(): number {
    return this.#worst.lagMs;
  }
}
