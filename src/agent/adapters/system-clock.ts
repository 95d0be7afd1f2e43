/** The operating system's clocks and Node's timers. */

import { openSync, readSync } from "node:fs";
import { uptime } from "node:os";
import type { Clock } from "../runtime/clock.js";
import { partScope } from "./part-scope.js";

export const systemClock: Clock = {
  now: () => Math.floor(performance.now()),
  wallMs: () => Date.now(),
  bootMs,
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return Math.floor((user + system) / 1000);
  },
  // A timer belongs to the core, whoever sets it. Otherwise a chain of the core's timers could stay in an optional part for good.
  after: (ms, run) => partScope.run(undefined, () => startTimer(ms, run)),
};

function startTimer(ms: number, run: () => void): () => void {
  if (ms === 0) {
    const immediate = setImmediate(run);
    return () => clearImmediate(immediate);
  }
  const timer = setTimeout(run, ms);
  return () => clearTimeout(timer);
}

const uptimeText = Buffer.alloc(64);
let uptimeFile: number | null = null;

/** Keeps the file open, because `uptime()` would reopen it many times a second. */
function bootMs(): number {
  try {
    uptimeFile ??= openSync("/proc/uptime", "r");
    const length = readSync(uptimeFile, uptimeText, 0, uptimeText.length, 0);
    const seconds = Number.parseFloat(uptimeText.toString("latin1", 0, length));
    if (seconds > 0) return Math.floor(seconds * 1000);
  } catch {
    // `uptime()` also works without /proc or a free file descriptor.
  }
  return Math.floor(uptime() * 1000);
}
