/** The deadline scheduler for all periodic work. It runs on the Raft driver's tick, so that no job needs its own timer. */
interface Job {
  readonly everyMs: number;
  readonly run: () => void;
  readonly isRoutine: boolean;
  dueMs: number;
}

/** Longer than a failover takes. One that is stuck may need what a routine job finds. */
const pauseMs = 2000;

export class Scheduler {
  readonly #now: () => number;
  readonly #jobs = new Set<Job>();
  #isUrgent = false;
  #pausedUntilMs = Number.NEGATIVE_INFINITY;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Returns a function that removes the job. */
  every(everyMs: number, run: () => void): () => void {
    return this.#add({ everyMs, run, isRoutine: false, dueMs: this.#now() + everyMs });
  }

  /** Like `every`, for a job that no failover depends on. */
  routinely(everyMs: number, run: () => void): () => void {
    return this.#add({ everyMs, run, isRoutine: true, dueMs: this.#now() + everyMs });
  }

  /** Pauses the routine jobs when urgent work begins. They get at least half of the time, however often it does. */
  setUrgent(isUrgent: boolean): void {
    const nowMs = this.#now();
    if (isUrgent && !this.#isUrgent && nowMs >= this.#pausedUntilMs + pauseMs) this.#pausedUntilMs = nowMs + pauseMs;
    this.#isUrgent = isUrgent;
  }

  get isPaused(): boolean {
    return this.#now() < this.#pausedUntilMs;
  }

  #add(job: Job): () => void {
    this.#jobs.add(job);
    return () => this.#jobs.delete(job);
  }

  /** Runs each job on the tick that is nearest to its deadline. `tickMs` is the current interval between ticks. */
  tick(tickMs: number): void {
    const nowMs = this.#now();
    for (const job of this.#jobs) {
      if (nowMs < job.dueMs - tickMs / 2 || (job.isRoutine && this.isPaused)) continue;
      // Runs that were missed during a pause are not made up.
      job.dueMs = Math.max(job.dueMs + job.everyMs, nowMs + job.everyMs - tickMs / 2);
      job.run();
    }
  }

  clear(): void {
    this.#jobs.clear();
  }
}
