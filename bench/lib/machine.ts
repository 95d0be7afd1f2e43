/** Describes the machine on which a result was measured. */
import { execFileSync } from "node:child_process";
import { cpus, release, totalmem } from "node:os";
import { join } from "node:path";
import { round } from "./statistics.js";
import { stealPercentSoFar } from "./steal.js";

export interface Machine {
  readonly cores: number;
  readonly cpu: string;
  readonly memoryBytes: number;
  readonly kernel: string;
  readonly node: string;
  readonly postgres: string;
  /** CPU time of these operations, which varies widely between machines, especially virtual ones. */
  readonly systemCallMicros: number;
  readonly pageFaultMicros: number;
  /** Measured during the benchmark; absent from older results. */
  readonly stealPercent?: number;
}

export function machine(bindir: string): Machine {
  const version = execFileSync(join(bindir, "postgres"), ["--version"], { encoding: "utf8" });
  return {
    cores: cpus().length,
    cpu: cpus()[0]?.model ?? "unknown",
    memoryBytes: totalmem(),
    kernel: release(),
    node: process.versions.node,
    postgres: /[0-9][0-9.a-z]*/.exec(version)?.[0] ?? version.trim(),
    systemCallMicros: systemCallMicros(),
    pageFaultMicros: pageFaultMicros(),
    stealPercent: stealPercentSoFar(),
  };
}

/** Uses this process's CPU time, so that other load does not affect the result. */
function cpuMicros(work: () => void): number {
  const before = process.cpuUsage();
  work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

const calls = 100_000;

function systemCallMicros(): number {
  const total = cpuMicros(() => {
    // This makes a system call every time, because the parent process can change.
    for (let number = 0; number < calls; number++) process.ppid;
  });
  return round(total / calls, 2);
}

const pageBytes = 4096;
const pages = 16_384;

function pageFaultMicros(): number {
  const memory = Buffer.allocUnsafeSlow(pages * pageBytes);
  const touch = () =>
    cpuMicros(() => {
      for (let at = 0; at < memory.length; at += pageBytes) memory[at] = 1;
    });
  const first = touch();
  return round((first - touch()) / pages, 2);
}
