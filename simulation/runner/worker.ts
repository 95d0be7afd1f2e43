/** One thread of the simulator: takes every n-th seed and reports in batches. */
import { parentPort, workerData } from "node:worker_threads";
import { Marks } from "../engine/marks.js";
import { Random } from "../engine/random.js";
import { simulate } from "../schedule/simulate.js";
import type { Stack } from "../stacks/options.js";

export interface Schedule {
  readonly seed: number;
  readonly nodes: number;
  readonly stack: Stack;
}

export interface Failure extends Schedule {
  /** Names the broken invariant. */
  readonly code: string;
  readonly message: string;
}

export interface WorkOrder {
  readonly recorded: ReadonlyArray<Schedule>;
  readonly firstSeed: number;
  readonly schedules: number;
  /** Sizes of clusters; the seed decides which. */
  readonly nodes: readonly number[];
  readonly stack: Stack;
  readonly worker: number;
  readonly workers: number;
  /** Wall clock; null: until all schedules ran. */
  readonly untilMs: number | null;
  /** False if the first violation stops all workers. */
  readonly keepGoing: boolean;
  /** One shared integer; not 0: stop. */
  readonly stop: SharedArrayBuffer;
}

export interface Progress {
  readonly schedules: number;
  readonly simulatedMs: number;
  readonly events: number;
  readonly marks: Marks;
  readonly failed: Failure | null;
}

const batchSize = 20;

/** Small clusters are faster and break as well, so the first sizes come more often: 6 : 3 : 1 (: 1 ...). */
export function clusterSize(seed: number, sizes: readonly number[]): number {
  const weighted = sizes.flatMap((size, at) => new Array<number>([6, 3][at] ?? 1).fill(size));
  return new Random(seed, 9).pick(weighted);
}

async function work(order: WorkOrder): Promise<void> {
  const stop = new Int32Array(order.stop);
  let progress = { schedules: 0, simulatedMs: 0, events: 0, marks: new Marks() };
  const report = (failed: Progress["failed"]): void => {
    parentPort?.postMessage({ ...progress, failed } satisfies Progress);
    progress = { schedules: 0, simulatedMs: 0, events: 0, marks: new Marks() };
  };
  const isStopped = () => Atomics.load(stop, 0) !== 0;
  const run = async ({ seed, nodes, stack }: Schedule): Promise<void> => {
    const result = await simulate({ seed, nodes, stack });
    progress.schedules++;
    progress.simulatedMs += result.simulatedMs;
    progress.events += result.events;
    progress.marks.add(result.marks);
    const { violation } = result;
    if (violation !== null) {
      if (!order.keepGoing) Atomics.store(stop, 0, 1);
      report({ seed, nodes, stack, code: violation.code, message: violation.message });
    } else if (progress.schedules >= batchSize) report(null);
  };
  for (const schedule of order.recorded) if (!isStopped()) await run(schedule);
  for (let i = order.worker; i < order.schedules; i += order.workers) {
    if (isStopped() || (order.untilMs !== null && Date.now() >= order.untilMs)) break;
    const seed = (order.firstSeed + i) >>> 0;
    await run({ seed, nodes: clusterSize(seed, order.nodes), stack: order.stack });
  }
  report(null);
}

if (parentPort !== null) await work(workerData as WorkOrder);
