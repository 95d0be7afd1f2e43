// Decides when another test file may start.
import { cpus } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

export interface Width<Job> {
  /** This many files run whatever the load. */
  readonly least: number;
  readonly most: number;
  readonly isLight?: (job: Job) => boolean;
}

/** Resolves after a while, with the number of cores that were idle, or ran background work, on average meanwhile. */
export type WatchIdleCores = () => Promise<number>;

/** A place stays empty for this long after each file, and a third of the files take less than ten seconds. */
const watchMs = 1000;
/**
 * A cluster needs about what it uses on average. With less, every lull admits one more, and all clusters take longer and so cost
 * more. A light file needs little, so that the background work lasts until the light files have run out.
 */
const neededCores = { cluster: 0.7, light: 0.2 };

export const watchIdleCores: WatchIdleCores = async () => {
  const idleMs = () => cpus().reduce((sum, { times }) => sum + times.idle + times.nice, 0);
  const [before, startedMs] = [idleMs(), performance.now()];
  await sleep(watchMs);
  return (idleMs() - before) / (performance.now() - startedMs);
};

/**
 * Runs the jobs in order. Integration tests spend much of their time waiting, so more of them than cores can run at once. But a
 * cluster uses CPU time for as long as it exists, and on a saturated machine it misses its leases. One cluster too many can
 * therefore make all files several times slower. A light job uses nothing while it waits, so the light jobs are the first to
 * fill idle time, and they may exceed the limit by one. Left to the end, they could not keep the machine busy.
 */
export async function runAdmitted<Job>(
  jobs: readonly Job[],
  { least, most, isLight = () => false }: Width<Job>,
  run: (job: Job) => Promise<void>,
  watch: WatchIdleCores = watchIdleCores,
): Promise<void> {
  const [light, others] = [jobs.filter(isLight), jobs.filter((job) => !isLight(job))];
  const running = new Map<Promise<unknown>, Job>();
  const start = (queue: Job[]) => {
    const job = queue.shift() as Job;
    const started: Promise<unknown> = run(job).finally(() => running.delete(started));
    running.set(started, job);
  };
  while (light.length + others.length > 0) {
    if (others.length > 0 && [...running.values()].filter((job) => !isLight(job)).length < least) start(others);
    else if (running.size < least) start(light);
    else {
      const [queue, limit, needed] =
        light.length > 0 ? [light, most + 1, neededCores.light] : [others, most, neededCores.cluster];
      const idleCores = await Promise.race([...running.keys(), ...(running.size < limit ? [watch()] : [])]);
      if (typeof idleCores === "number" && idleCores >= needed) start(queue);
    }
  }
  await Promise.all(running.keys());
}
