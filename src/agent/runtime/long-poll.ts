/** Work that outlasts a request. The caller repeats the request, with the same key, until it gets the outcome. */
import { type Clock, withTimeout } from "./clock.js";

export interface LongPollOptions {
  /** Must be well below the time for which a member waits for another's answer. */
  readonly waitMs: number;
  /** Lets several keys run at once, and keeps each outcome for this long. Otherwise a new key cancels the last one. */
  readonly keptMs?: number;
}

export class LongPoll<T> {
  readonly #clock: Clock;
  readonly #options: LongPollOptions;
  readonly #started = new Map<string, { readonly outcome: Promise<T>; readonly controller: AbortController }>();

  constructor(clock: Clock, options: LongPollOptions) {
    this.#clock = clock;
    this.#options = options;
  }

  /** Calls `start` if the key is new. Resolves with undefined while the work goes on. */
  ask(key: string, start: (signal: AbortSignal) => Promise<T>): Promise<T | undefined> {
    const { waitMs, keptMs } = this.#options;
    let work = this.#started.get(key);
    if (work === undefined) {
      const controller = new AbortController();
      // If `start` refuses by throwing, the earlier work continues.
      let outcome = start(controller.signal);
      if (keptMs === undefined) this.cancel();
      else outcome = outcome.finally(() => this.#clock.after(keptMs, () => this.#started.delete(key)));
      work = { outcome, controller };
      this.#started.set(key, work);
    }
    return withTimeout(this.#clock, waitMs, work.outcome);
  }

  /** Aborts and forgets all work. */
  cancel(): void {
    for (const { controller } of this.#started.values()) controller.abort();
    this.#started.clear();
  }
}
