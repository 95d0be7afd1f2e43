/**
 * Keeps a bug in optional code from ending the agent. Every commit depends on a running agent, and the same bug usually strikes
 * on every node, so an exception must cost only the part that threw it (docs/internals/containment.md).
 */

import { describeError } from "../../control/errors.js";
import { featureFailure } from "../../control/features.js";
import { nextPauseMs } from "../../control/values/backoff.js";
import type { Finding } from "../../control/values/findings.js";
import type { Clock } from "./clock.js";
import type { Logger } from "./logger.js";

/** Remembers which part began a piece of asynchronous work, so that its unhandled errors can be traced to that part. */
export interface PartScope {
  /** @param part undefined for the core */
  run<T>(part: OptionalPart | undefined, work: () => T): T;
}

export interface ContainmentOptions {
  readonly log: Pick<Logger, "warning">;
  readonly clock: Clock;
  readonly scope: PartScope;
  /** Sees every error. The simulator fails its schedule, because containment would otherwise hide bugs from it. */
  readonly onFailure?: (error: unknown) => void;
}

const backoff = { firstMs: 1000, longestMs: 60_000 };
/** A part has recovered once it has run this long without an error. Most periodic work recurs within that time. */
const recoveryMs = 60_000;
/** Log at most this many different errors of one part, because a message may contain a figure that keeps changing. */
const mostLogged = 20;

export class OptionalPart {
  /** The agent's clock, except that its timers run in this part. They fire during a suspension too, because work awaits them. */
  readonly clock: Clock;
  readonly #options: ContainmentOptions;
  readonly #logged = new Set<string>();
  #failure: { readonly finding: Finding; readonly pauseMs: number; readonly retryAtMs: number } | null = null;

  /** @param name completes "an internal error has interrupted ..." */
  constructor(
    readonly name: string,
    options: ContainmentOptions,
  ) {
    this.#options = options;
    this.clock = { ...options.clock, after: (ms, run) => options.clock.after(ms, () => void this.attempt(run)) };
  }

  /** True during the pause that follows an error. */
  get isSuspended(): boolean {
    return this.#failure !== null && this.clock.now() < this.#failure.retryAtMs;
  }

  /** True from an error until the part has recovered. What the part has observed may be out of date for that long. */
  get isFailing(): boolean {
    return this.#failure !== null && this.clock.now() < this.#failure.retryAtMs + recoveryMs;
  }

  get findings(): Finding[] {
    return this.#failure !== null && this.isFailing ? [this.#failure.finding] : [];
  }

  /** Like `attempt`, but skips `work` while the part is suspended. */
  run<T>(work: () => Promise<T>): Promise<T | undefined> | undefined;
  run<T>(work: () => T): T | undefined;
  run(work: () => unknown): unknown {
    return this.isSuspended ? undefined : this.attempt(work);
  }

  /** Runs `work`. If it throws or rejects, the part is suspended and the result is undefined. */
  attempt<T>(work: () => Promise<T>): Promise<T | undefined> | undefined;
  attempt<T>(work: () => T): T | undefined;
  attempt(work: () => unknown): unknown {
    try {
      const result = this.enter(work);
      return result instanceof Promise ? result.catch((error: unknown) => this.fail(error)) : result;
    } catch (error) {
      return this.fail(error);
    }
  }

  /** Runs `work` for a caller that handles its errors. Only those of what it leaves running suspend the part. */
  enter<T>(work: () => T): T {
    return this.#options.scope.run(this, work);
  }

  /** Suspends the part. The pause doubles with each failed retry. */
  fail(error: unknown): undefined {
    this.#options.onFailure?.(error);
    if (this.isSuspended) return;
    const last = this.isFailing ? this.#failure : null;
    const pauseMs = nextPauseMs(backoff, last?.pauseMs ?? null);
    const finding = featureFailure(this.name, error);
    this.#failure = { finding, pauseMs, retryAtMs: this.clock.now() + pauseMs };
    if (this.#logged.has(finding.problem) || this.#logged.size >= mostLogged) return;
    this.#logged.add(finding.problem);
    this.#options.log.warning(`${finding.publicProblem}; the agent continues and will try again: ${traceOf(error)}`);
  }
}

function traceOf(error: unknown): string {
  if (!(error instanceof Error)) return describeError(error);
  const trace = error.stack ?? describeError(error);
  return error.cause instanceof Error ? `${describeError(error)}\n${error.cause.stack}` : trace;
}

export class Containment {
  readonly #options: ContainmentOptions;
  readonly #parts = new Map<string, OptionalPart>();

  constructor(options: ContainmentOptions) {
    this.#options = options;
  }

  /** One for each part that is failing. */
  get findings(): Finding[] {
    return [...this.#parts.values()].flatMap((part) => part.findings);
  }

  /** Returns the same part for the same name. */
  part(name: string): OptionalPart {
    return this.#parts.getOrInsertComputed(name, () => new OptionalPart(name, this.#options));
  }

  /** Runs core code that an optional part may have called, so that an unhandled error in it still ends the agent. */
  inCore<T>(work: () => T): T {
    return this.#options.scope.run(undefined, work);
  }
}
