/**
 * Clocks and timers. A node that waits out another node's lease uses the slowest clock, and a lease holder uses the fastest,
 * so a clock that stops or jumps costs time but never safety.
 */
export interface Clock {
  /** Monotonic, in whole milliseconds. May stand still while the machine is suspended. */
  readonly now: () => number;
  /** Keeps running while the machine is suspended. Accurate to 10 ms. */
  readonly bootMs: () => number;
  readonly wallMs: () => number;
  /** The processor time that this process has used. Absent in the simulator, where work takes no time. */
  readonly cpuMs?: () => number;
  /** Calls `run` after `ms`; 0 means in the next turn of the event loop. Returns a function that stops the timer. */
  readonly after: (ms: number, run: () => void) => () => void;
}

export interface ClockReadings {
  readonly monotonicMs: number;
  readonly bootMs: number;
  readonly wallMs: number;
}

export function readClocks(clock: Clock): ClockReadings {
  return { monotonicMs: clock.now(), bootMs: clock.bootMs(), wallMs: clock.wallMs() };
}

/** The elapsed time according to the clock that advanced most; never negative. */
export function fastestElapsedMs(since: ClockReadings, now: ClockReadings): number {
  return Math.max(0, now.monotonicMs - since.monotonicMs, now.bootMs - since.bootMs, now.wallMs - since.wallMs);
}

/** Resolves after `ms`, or as soon as `signal` is aborted. */
export function sleep(clock: Pick<Clock, "after">, ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const wake = () => {
      stop();
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const stop = clock.after(ms, wake);
    signal?.addEventListener("abort", wake);
  });
}

/** Resolves with undefined if `work` takes longer than `ms`. The work itself continues. */
export function withTimeout<T>(clock: Pick<Clock, "after">, ms: number, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    void work.then(resolve, reject).finally(clock.after(ms, () => resolve(undefined)));
  });
}

/**
 * Calls `look` until its result is final, or the time is up, and returns the last result. By default a true result is
 * final, so a condition gives false on timeout.
 */
export async function waitUntil<T>(
  clock: Pick<Clock, "after" | "now">,
  look: () => T | Promise<T>,
  timeoutMs: number,
  pollMs: number | (() => number) = 20,
  isFinal: (seen: T) => boolean = Boolean,
): Promise<T> {
  const untilMs = clock.now() + timeoutMs;
  for (;;) {
    const result = look();
    // A plain result is judged at once, before anything else can run.
    const seen = result instanceof Promise ? await result : result;
    if (isFinal(seen) || clock.now() >= untilMs) return seen;
    await sleep(clock, typeof pollMs === "number" ? pollMs : pollMs());
  }
}
