/** What a result was measured on. */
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
  /** Processor time; they differ much between machines, virtual ones above all. */
  readonly systemCallMicros: number;
  readonly pageFaultMicros: number;
  /** During the bench; older results do not have it. */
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

/** Of this process: how busy the machine is does not count. */
function cpuMicros(work: () => void): number {
  const before = process.cpuUsage();
  work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

const calls = 100_000;

function systemCallMicros(): number {
  const total = cpuMicros(() => {
    // Asks the kernel each time: a parent can change.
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
