/** What a step of an operation consists of, and what it may use. */
import { describeError } from "../../control/errors.js";
import type { Baseline, Failure, Plan, Step, StepId, StepReport } from "../../control/operations/record.js";
import { hintOf } from "../errors.js";
import { type Clock, sleep } from "../runtime/clock.js";

/** A step acts only through commands, so that it can run in any agent or in the CLI. */
export interface StepContext {
  readonly clock: Pick<Clock, "now" | "after">;
  /** Runs a command on the runner's agent. */
  readonly call: (command: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;
  /** Undefined if the operation is not in the replicated state. Agents then cannot recognize a repeated request. */
  readonly id?: StepId;
  /** True once another runner has taken over, or the record has changed. */
  readonly isObsolete: () => boolean;
}

/** A step can be interrupted at any point, and is then run again from its beginning, perhaps on another node. */
export type StepRules<S extends Step> =
  | {
      /** Waits for the preconditions, and changes nothing. Its result is committed before `run` is called. */
      prepare(context: StepContext, step: S, plan: Plan): Promise<Baseline>;
      /** Causes the effect unless a comparison with `baseline` shows that it has happened, and waits for the result. */
      run(context: StepContext, step: S, plan: Plan, baseline: Baseline): Promise<StepReport>;
      /** Called instead of `run` after a cancellation. By then, agents refuse the step's requests. */
      cancel?(context: StepContext, step: S, plan: Plan, baseline: Baseline): Promise<void>;
    }
  | {
      /** A step without an effect. */
      observe(context: StepContext, step: S, plan: Plan): Promise<StepReport>;
    };

/** A kind of operation: the rules for each action that its plans can contain. */
export type Kind = { readonly [A in Step["action"]]: StepRules<Step & { readonly action: A }> };

/** Refuses a plan or ends an operation. Any other error during a wait is taken to be temporary. */
export class OperationError extends Error implements Failure {
  override readonly name = "OperationError";
  constructor(
    readonly code: string,
    message: string,
    readonly hint: string,
    readonly isRefusal = false,
  ) {
    super(message);
  }
}

export class Obsolete extends Error {}

export interface Limit {
  readonly ms: number;
  /** Read after each look. The time starts again whenever it has a new value other than null. */
  readonly progress?: () => string | null;
}

const pollMs = 200;
/** An accepted request is lost if its agent dies before it has acted. */
const askAgainMs = 5000;
/** After a temporary refusal. Each request costs its receiver a round of checks. */
const retryMs = 1000;

/** Calls `look` until it returns an object, or the time is up. A string or an error says what is still missing. */
export async function poll<T extends object>(
  { clock, isObsolete }: Pick<StepContext, "clock" | "isObsolete">,
  { ms, progress }: Limit,
  look: () => Promise<T | string>,
): Promise<T | string> {
  let untilMs = clock.now() + ms;
  let reached: string | null = null;
  for (; ; await sleep(clock, pollMs)) {
    if (isObsolete()) throw new Obsolete();
    const seen = await look().catch((error: unknown) => {
      if (error instanceof OperationError) throw error;
      return describeError(error);
    });
    if (typeof seen !== "string") return seen;
    const position: string | null = progress?.() ?? reached;
    if (position !== reached) untilMs = clock.now() + ms;
    reached = position;
    if (clock.now() >= untilMs) return seen;
  }
}

/** After these errors, the request may have had its effect. */
const unknownOutcomes = ["unreachable", "no-answer", "lost", "timeout", "internal"];
const temporaryRefusals = ["no-agent", "starting", "in-progress", "no-leader", "no-primary", "no-server", "stale-step"];

/** The request that causes a step's effect. Call `send` whenever the effect is seen not to have happened. */
export class StepRequest {
  readonly #context: StepContext;
  readonly #isRepeatable: boolean;
  #dueAtMs = Number.NEGATIVE_INFINITY;
  /** Why the last request failed, which is then the best explanation of the wait. */
  #error: unknown = null;

  /** @param isRepeatable true if a second request does no harm, as is the case for any that carries the ID of its step */
  constructor(context: StepContext, isRepeatable = context.id !== undefined) {
    this.#context = context;
    this.#isRepeatable = isRepeatable;
  }

  /** @param recheck throws unless the step's preconditions still hold */
  async send(command: string, args: object, recheck: () => Promise<unknown>): Promise<void> {
    const { clock, call, id, isObsolete } = this.#context;
    // A refusal counts only after another look, because the request of an earlier runner may have caused it.
    if (clock.now() < this.#dueAtMs) {
      if (this.#error === null) return;
      throw this.#error;
    }
    await recheck();
    if (isObsolete()) return;
    this.#error = null;
    let waitMs = this.#isRepeatable ? askAgainMs : Number.POSITIVE_INFINITY;
    try {
      await call(command, { ...args, ...(id && { step: id }) });
    } catch (error) {
      const code = codeOf(error);
      const isRefusal = !unknownOutcomes.includes(code) && !temporaryRefusals.includes(code);
      this.#error = isRefusal ? refusalOf(error) : error;
      if (isRefusal) waitMs = Number.POSITIVE_INFINITY;
      // The usual cause of "in-progress" is the drain that an earlier request has started.
      else if (temporaryRefusals.includes(code)) waitMs = code === "in-progress" ? askAgainMs : retryMs;
      throw error;
    } finally {
      this.#dueAtMs = clock.now() + waitMs;
    }
  }
}

export function refusalOf(error: unknown): OperationError {
  return new OperationError(codeOf(error), describeError(error), hintOf(error), true);
}

export function codeOf(error: unknown): string {
  return error instanceof Error && "code" in error && typeof error.code === "string" ? error.code : "internal";
}
