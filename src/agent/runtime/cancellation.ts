/** Cancels work that a change of state has made obsolete. */
export class Cancellation {
  readonly #conditions = new Map<AbortController, () => boolean>();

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

  /** Call after every change that a condition depends on. */
  check(): void {
    for (const [controller, isObsolete] of this.#conditions) if (isObsolete()) controller.abort("obsolete");
  }
}

/** Resolves with undefined if `signal` is aborted before `work` completes. The work itself continues. */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const abandon = () => resolve(undefined);
    if (signal.aborted) abandon();
    signal.addEventListener("abort", abandon);
    void work.then(resolve, reject).finally(() => signal.removeEventListener("abort", abandon));
  });
}
