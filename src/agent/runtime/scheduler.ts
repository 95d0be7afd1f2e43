/** The deadline scheduler for all periodic work. It runs on the Raft driver's tick, so that no job needs its own timer. */
/** A component whose job often has nothing to do. */
export interface JobOwner {
  /** Read after each run. If false, the job sleeps until `Scheduler.wake`, so nothing else may give it work. */
  readonly hasWork: boolean;
}

interface Job {
  readonly everyMs: number;
  readonly run: () => void;
  readonly owner: JobOwner | undefined;
  isAsleep?: boolean;
  dueMs: number;
}

export class Scheduler {
  readonly #now: () => number;
  readonly #jobs = new Set<Job>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Returns a function that removes the job. */
  every(everyMs: number, run: () => void, owner?: JobOwner): () => void {
    const job = { everyMs, run, owner, dueMs: this.#now() + everyMs };
    this.#jobs.add(job);
    return () => this.#jobs.delete(job);
  }

  /** Call when an input of a job that can sleep has changed. The job runs when it would have if it had never slept. */
  wake(): void {
    for (const job of this.#jobs) job.isAsleep = false;
  }

  /** Runs each job on the tick that is nearest to its deadline. `tickMs` is the current interval between ticks. */
  tick(tickMs: number): void {
    const nowMs = this.#now();
    for (const job of this.#jobs) {
      if (nowMs < job.dueMs - tickMs / 2) continue;
      // Runs that were missed during a pause are not made up.
      job.dueMs = Math.max(job.dueMs + job.everyMs, nowMs + job.everyMs - tickMs / 2);
      if (job.isAsleep) continue;
      job.run();
      job.isAsleep = job.owner?.hasWork === false;
    }
  }

  clear(): void {
    this.#jobs.clear();
  }
}
