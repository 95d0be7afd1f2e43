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
  #dueAtMs = Number.NEGATIVE_INFINITY;
  #refusal: OperationError | null = null;

  constructor(context: StepContext) {
    this.#context = context;
  }

  /** @param recheck throws unless the step's preconditions still hold */
  async send(command: string, args: object, recheck: () => Promise<unknown>): Promise<void> {
    const { clock, call, id, isObsolete } = this.#context;
    // A refusal counts only after another look, because the request of an earlier runner may have caused it.
    if (this.#refusal !== null) throw this.#refusal;
    if (clock.now() < this.#dueAtMs) return;
    await recheck();
    if (isObsolete()) return;
    try {
      await call(command, { ...args, ...(id && { step: id }) });
    } catch (error) {
      const code = codeOf(error);
      if (!unknownOutcomes.includes(code)) {
        if (!temporaryRefusals.includes(code))
          this.#refusal = new OperationError(code, describeError(error), hintOf(error), true);
        throw error;
      }
    }
    this.#dueAtMs = id === undefined ? Number.POSITIVE_INFINITY : clock.now() + askAgainMs;
  }
}

export function codeOf(error: unknown): string {
  return error instanceof Error && "code" in error && typeof error.code === "string" ? error.code : "internal";
}
