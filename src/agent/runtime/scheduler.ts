/** The deadline scheduler for all periodic work. It runs on the Raft driver's tick, so that no job needs its own timer. */
interface Job {
  readonly everyMs: number;
  readonly run: () => void;
  dueMs: number;
}

export class Scheduler {
  readonly #now: () => number;
  readonly #jobs = new Set<Job>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Returns a function that removes the job. */
  every(everyMs: number, run: () => void): () => void {
    const job = { everyMs, run, dueMs: this.#now() + everyMs };
    this.#jobs.add(job);
    return () => this.#jobs.delete(job);
  }

  /** Runs each job on the tick that is nearest to its deadline. `tickMs` is the current interval between ticks. */
  tick(tickMs: number): void {
    const nowMs = this.#now();
    for (const job of this.#jobs) {
      if (nowMs < job.dueMs - tickMs / 2) continue;
      // Runs that were missed during a pause are not made up.
      job.dueMs = Math.max(job.dueMs + job.everyMs, nowMs + job.everyMs - tickMs / 2);
      job.run();
    }
  }

  clear(): void {
    this.#jobs.clear();
  }
}
