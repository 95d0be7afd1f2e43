/** Runs asynchronous tasks one at a time, in order. */
export class Queue {
  #tail: Promise<unknown> = Promise.resolve();

  run<T>(task: () => Promise<T> | T): Promise<T> {
    const result = this.#tail.then(task);
    // The task's caller gets its error; the next task runs regardless.
    this.#tail = result.catch(() => undefined);
    return result;
  }

  /** Returns a function that resolves with a run of `task` which starts after the call. Calls share a run that is still waiting. */
  coalesce<T>(task: () => Promise<T>): () => Promise<T> {
    let waiting: Promise<T> | null = null;
    return () => {
      waiting ??= this.run(() => {
        waiting = null;
        return task();
      });
      return waiting;
    };
  }
}
