/** Clocks of a server under test that jump when a test says so (clock-shim.c). */
import { closeSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { compilePreload } from "../preload.js";

const clocks = ["boottime", "monotonic", "realtime"] as const;
export type ClockName = (typeof clocks)[number];
export const allClocks: readonly ClockName[] = clocks;
const secondNs = 1_000_000_000n;

/** Clocks that count from the machine's start begin a day later: set back, they must not fall below zero. */
const startedNs: Record<ClockName, bigint> = {
  boottime: 86_400n * secondNs,
  monotonic: 86_400n * secondNs,
  realtime: 0n,
};

/** For programs that wait until a monotonic time in the kernel, which knows nothing of the shift. */
export const unshiftedNs: Record<ClockName, bigint> = { boottime: 0n, monotonic: 0n, realtime: 0n };

export class ShiftedClocks {
  readonly #offsets: BigInt64Array<ArrayBuffer>;
  readonly #file: string;
  readonly #library: string;

  /** Compiles the shim into `folder`, which the server's user must be able to read. */
  constructor(folder: string, beginNs: Record<ClockName, bigint> = startedNs) {
    this.#offsets = BigInt64Array.from([...clocks.map((name) => beginNs[name]), 0n]);
    this.#file = join(folder, "clock-offsets");
    this.#library = compilePreload("lab/clock-shim.c", folder);
    this.#write();
  }

  /** For the process that starts the server. */
  get environment(): Record<string, string> {
    return { LD_PRELOAD: this.#library, CLOCK_SHIM_FILE: this.#file };
  }

  /** Sets clocks forward, or back. */
  move(seconds: number, ...names: readonly ClockName[]): void {
    for (const name of names) {
      const index = clocks.indexOf(name);
      this.#offsets[index] = (this.#offsets[index] ?? 0n) + BigInt(seconds) * secondNs;
    }
    this.#write();
  }

  /** PostgreSQL's own time, as that of a statement, stands still at `atMs` since 1970; 0: it goes on. */
  pinServerTime(atMs: number): void {
    this.#offsets[clocks.length] = BigInt(atMs) * 1_000_000n;
    this.#write();
  }

  /** In place: the servers have the file mapped. */
  #write(): void {
    const fd = openSync(this.#file, "a+");
    closeSync(fd);
    const inPlace = openSync(this.#file, "r+");
    writeSync(inPlace, new Uint8Array(this.#offsets.buffer), 0, this.#offsets.byteLength, 0);
    closeSync(inPlace);
  }
}
