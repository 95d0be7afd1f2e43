/** Runs asynchronous tasks one at a time, in order. */
export class Queue {
  #tail: Promise<unknown> = Promise.resolve();

  run<T>(task: () => Promise<T> | T): Promise<T> {
    const result = this.#tail.then(task);
    // The task's caller gets its error; the next task runs regardless.
    this.#tail = result.catch(() => undefined);
    return result;
  }
}
