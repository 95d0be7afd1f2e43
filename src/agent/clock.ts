/**
 * The agent's clocks. Whoever waits until a lease of somebody else has ended counts the slowest clock, whoever holds one
 * the fastest (docs/internals/fence.md): a clock that stops or jumps then costs time, never safety.
 */
import { openSync, readSync } from "node:fs";
import { uptime } from "node:os";

/**
 * CLOCK_MONOTONIC in whole milliseconds. It may stand still while the machine is suspended, which is conservative for
 * everything measured with it (a grantor waits longer, a voter reports less elapsed time). The lease itself is never
 * measured with it alone: its stamps are read by the supervisor in C, from three clocks.
 */
export function monotonicMs(): number {
  return Math.floor(performance.now());
}

/** Wall clock, for people (history, logs) and for {@link fastestElapsedMs}: no other decision reads it. */
export function wallClockMs(): number {
  return Date.now();
}

const uptimeText = Buffer.alloc(64);
let uptimeFile: number | null = null;

/** As `uptime()`, which opens the same file anew each time, many times a second. */
function bootMs(): number {
  try {
    uptimeFile ??= openSync("/proc/uptime", "r");
    const length = readSync(uptimeFile, uptimeText, 0, uptimeText.length, 0);
    const seconds = Number.parseFloat(uptimeText.toString("latin1", 0, length));
    if (seconds > 0) return Math.floor(seconds * 1000);
  } catch {
    // No such file, or none to spare: it tells the same in another way.
  }
  return Math.floor(uptime() * 1000);
}

export interface ClockReadings {
  readonly monotonicMs: number;
  /** CLOCK_BOOTTIME, to 10 ms: it goes on while the machine is suspended. */
  readonly bootMs: number;
  readonly wallMs: number;
}

export function readClocks(): ClockReadings {
  return { monotonicMs: monotonicMs(), bootMs: bootMs(), wallMs: wallClockMs() };
}

/** What the clock that went furthest says has passed; never less than 0. */
export function fastestElapsedMs(since: ClockReadings, now: ClockReadings): number {
  return Math.max(0, now.monotonicMs - since.monotonicMs, now.bootMs - since.bootMs, now.wallMs - since.wallMs);
}

/** Resolves after `ms`; used between attempts that a deadline bounds. */
export function delay(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Looks until `isMet`, for `patienceMs` at most. @returns whether it was */
export async function waitUntil(isMet: () => boolean, patienceMs: number, pollMs = 20): Promise<boolean> {
  const untilMs = monotonicMs() + patienceMs;
  while (!isMet()) {
    if (monotonicMs() >= untilMs) return false;
    await delay(pollMs);
  }
  return true;
}
