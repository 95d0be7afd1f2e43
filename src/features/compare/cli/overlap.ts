/**
 * Lets the parts of a comparison wait for a lagging standby together. No I/O.
 *
 * Every round of a busy or different page waits until the standby has replayed the primary's read. If 30 parts took their three
 * rounds one after another, a lag of 5 s would cost 450 s. Side by side, they cost 15 s. Without lag, nothing overlaps.
 */

/** Each job keeps the hashes of up to 64 pages and their rows. */
const maxBackgroundJobs = 64;

export class Overlap {
  readonly #background = new Set<Promise<void>>();
  readonly #isLagging: () => boolean;
  #failure: { readonly error: unknown } | null = null;
  #waiters: Array<() => void> = [];

  /** @param isLagging must be followed by a call of `wake` when it becomes true */
  constructor(isLagging: () => boolean) {
    this.#isLagging = isLagging;
  }

  /**
   * Starts a job, and resolves when it has ended, or as soon as a standby lags and there is room in the background.
   * A job may start further jobs.
   * @throws the first error of any job
   */
  async start(job: () => Promise<void>): Promise<void> {
    let hasEnded = false;
    const ended: Promise<void> = job()
      .catch((error: unknown) => {
        this.#failure ??= { error };
      })
      .finally(() => {
        hasEnded = true;
        this.#background.delete(ended);
        this.wake();
      });
    while (!hasEnded && !(this.#isLagging() && this.#background.size < maxBackgroundJobs)) {
      await new Promise<void>((resolve) => this.#waiters.push(resolve));
    }
    if (!hasEnded) this.#background.add(ended);
    if (this.#failure !== null) throw this.#failure.error;
  }

  /** Waits for the jobs in the background. @throws the first error of any job */
  async finish(): Promise<void> {
    while (this.#background.size > 0) await Promise.all(this.#background);
    if (this.#failure !== null) throw this.#failure.error;
  }

  wake(): void {
    for (const resolve of this.#waiters.splice(0)) resolve();
  }
}
