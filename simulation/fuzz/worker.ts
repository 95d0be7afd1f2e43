/** One thread of the fuzzer: makes inputs, and tells in shared memory which one it is at, in case it never comes back. */
import { parentPort, workerData } from "node:worker_threads";
import { Random } from "../engine/random.js";
import type { FuzzOutcome } from "./outcome.js";
import { type SurfaceName, surfaceNames, surfaces } from "./surfaces.js";

export interface FuzzOrder {
  readonly seed: number;
  readonly first: number;
  readonly inputs: number;
  readonly surfaces: readonly SurfaceName[];
  readonly worker: number;
  readonly workers: number;
  /** Rounds that are done already, when another thread takes over. */
  readonly skipRounds: number;
  readonly untilMs: number;
  /** {@link Place} */
  readonly place: SharedArrayBuffer;
}

/** Where a thread is: index of the surface, number of the input, rounds done. */
export const placeBytes = 3 * Float64Array.BYTES_PER_ELEMENT;

export type SurfaceCounts = Record<FuzzOutcome | "failures", number>;

export type FuzzReport =
  | { readonly kind: "counts"; readonly surface: SurfaceName; readonly counts: SurfaceCounts }
  | { readonly kind: "failure"; readonly surface: SurfaceName; readonly number: number; readonly text: string };

export const noCounts = (): SurfaceCounts => ({ refused: 0, prefix: 0, whole: 0, forged: 0, failures: 0 });

const tell = (report: FuzzReport) => parentPort?.postMessage(report);
const reportEveryRounds = 100;

/** With the stack, which costs too much to keep it for every refusal. */
async function explain(surface: SurfaceName, seed: number, number: number, first: unknown): Promise<string> {
  Error.stackTraceLimit = 30;
  try {
    await surfaces[surface].run(new Random(seed, number));
    return `${String(first)} (not when run again)`;
  } catch (error) {
    return error instanceof Error ? (error.stack ?? error.message) : String(error);
  } finally {
    Error.stackTraceLimit = 0;
  }
}

async function work(order: FuzzOrder): Promise<void> {
  const place = new Float64Array(order.place);
  const chosen = order.surfaces.map((name) => ({ name, ...surfaces[name], index: surfaceNames.indexOf(name) }));
  const perRound = chosen.reduce((sum, { share }) => sum + share, 0);
  const counts = new Map(order.surfaces.map((name) => [name, noCounts()]));
  const report = () => {
    for (const [surface, count] of counts) tell({ kind: "counts", surface, counts: count });
    for (const name of counts.keys()) counts.set(name, noCounts());
  };
  Error.stackTraceLimit = 0;
  for (let done = order.skipRounds; ; done++) {
    place[2] = done;
    const round = done * order.workers + order.worker;
    let left = order.inputs - round * perRound;
    if (left <= 0 || Date.now() >= order.untilMs) break;
    for (const { name, run, share, index } of chosen) {
      for (let at = 0; at < share && left > 0; at++, left--) {
        const number = order.first + round * share + at;
        place[0] = index;
        place[1] = number;
        const count = counts.get(name) as SurfaceCounts;
        try {
          const outcome = run(new Random(order.seed, number));
          count[typeof outcome === "string" ? outcome : await outcome] += 1;
        } catch (error) {
          count.failures += 1;
          tell({ kind: "failure", surface: name, number, text: await explain(name, order.seed, number, error) });
        }
      }
    }
    if (done % reportEveryRounds === 0) report();
  }
  report();
}

if (parentPort !== null) await work(workerData as FuzzOrder);
