// What instrumented code calls for each condition.
import { conditionsPerFile, mutantId } from "./mutants.js";
import { guardFiles } from "./scope.js";

/** By ID, the mutants that would have changed a value since this was last cleared. */
export const reached = new Uint8Array(2 * guardFiles.length * conditionsPerFile);

let active = -1;
let deadlineNs = 0n;
let calls = 0;

/** Puts a mutant in effect, or none if `id` is -1. After `limitMs`, its probe throws, which ends an endless loop. */
export function activate(id: number, limitMs = 0): void {
  active = id;
  deadlineNs = process.hrtime.bigint() + BigInt(Math.ceil(limitMs)) * 1_000_000n;
}

export function probeFor(fileIndex: number): (condition: number, value: unknown) => unknown {
  return (condition, value) => {
    const id = mutantId(fileIndex, condition, !value);
    reached[id] = 1;
    if (id !== active) return value;
    if (++calls % 256 === 0 && process.hrtime.bigint() > deadlineNs) throw new Error("the mutant does not end");
    return !value;
  };
}
