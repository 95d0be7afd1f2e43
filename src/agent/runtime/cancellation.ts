/** Cancels work that a change of state has made obsolete. */
export class Cancellation {
  readonly #conditions = new Map<Pick<AbortController, "abort">, () => boolean>();

  /** Runs `work` with a signal that is aborted once `isObsolete` holds: now, or at a later `check`. */
  async run<T>(isObsolete: () => boolean, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const controller = new AbortController();
    if (isObsolete()) controller.abort("obsolete");
    else this.#conditions.set(controller, isObsolete);
    try {
      return await work(controller.signal);
    } finally {
      this.#conditions.delete(controller);
    }
  }

  /** Resolves with undefined if `isObsolete` holds before `work` completes. The work continues, so no signal is needed. */
  race<T>(isObsolete: () => boolean, work: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
      const forget = () => this.#conditions.delete(waiter);
      const waiter = {
        abort() {
          forget();
          resolve(undefined);
        },
      };
      void work.then(resolve, reject).then(forget);
      if (isObsolete()) waiter.abort();
      else this.#conditions.set(waiter, isObsolete);
    });
  }

  /** Call after every change that a condition depends on. */
  check(): void {
    for (const [controller, isObsolete] of this.#conditions) if (isObsolete()) controller.abort("obsolete");
  }
}
