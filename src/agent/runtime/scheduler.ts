/** The deadline scheduler for all periodic work. It runs on the Raft driver's tick, so that no job needs its own timer. */
/** A component whose job often has nothing to do. */
export interface JobOwner {
  /** Read after each run. If false, the job sleeps until `Scheduler.wake`, so nothing else may give it work. */
  readonly hasWork: boolean;
}

interface Job {
  readonly everyMs: number;
  readonly run: () => void;
  readonly isRoutine: boolean;
  readonly owner: JobOwner | undefined;
  isAsleep?: boolean;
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
  every(everyMs: number, run: () => void, owner?: JobOwner): () => void {
    return this.#add({ everyMs, run, owner, isRoutine: false, dueMs: this.#now() + everyMs });
  }

  /** Like `every`, for a job that no failover depends on. */
  routinely(everyMs: number, run: () => void, owner?: JobOwner): () => void {
    return this.#add({ everyMs, run, owner, isRoutine: true, dueMs: this.#now() + everyMs });
  }

  /** Call when an input of a job that can sleep has changed. The job runs when it would have if it had never slept. */
  wake(): void {
    for (const job of this.#jobs) job.isAsleep = false;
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
      if (nowMs < job.dueMs - tickMs / 2 || (job.isRoutine && nowMs < this.#pausedUntilMs)) continue;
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
