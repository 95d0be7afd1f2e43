/** What a step of an operation consists of, and what it may use. */
import { describeError } from "../../control/errors.js";
import type { Baseline, Failure, Operation, Plan, StepId, StepReport } from "../../control/state/operations/record.js";
import { pollPauseMs } from "../../control/values/backoff.js";
import type { NodeContext } from "../context.js";
import { hintOf } from "../errors.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

/** What the Raft leader's runner offers beyond commands. */
export type LeaderAccess = Pick<NodeContext, "state" | "submit" | "gossip" | "log">;

export interface StepContext {
  readonly clock: Pick<Clock, "now" | "after">;
  /** Runs a command on the runner's agent. */
  readonly call: (command: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;
  /** Undefined if the operation is not in the replicated state. Agents then cannot recognize a repeated request. */
  readonly id?: StepId;
  /** Undefined in the CLI; see `leaderOf`. */
  readonly leader?: LeaderAccess;
  /** True once another runner has taken over, or the record has changed. */
  readonly isObsolete: () => boolean;
}

export interface RunContext extends StepContext {
  readonly operation: Operation;
}

/** For the steps of a kind that does not run in the CLI. */
export function leaderOf({ leader, id }: StepContext): LeaderAccess & { readonly step: StepId } {
  if (leader === undefined || id === undefined) throw new Error("only the Raft leader can run this step");
  return { ...leader, step: id };
}

/** A step can be interrupted at any point, and is then run again from its beginning, perhaps on another node. */
export type StepRules<P extends Plan = Plan, S = P["steps"][number], B extends Baseline = Baseline> =
  | {
      /** Waits for the preconditions, and changes nothing. Its result is committed before `run` is called. */
      prepare(context: RunContext, step: S, plan: P): Promise<B>;
      /** Causes the effect unless a comparison with `baseline` shows that it has happened, and waits for the result. */
      run(context: RunContext, step: S, plan: P, baseline: B): Promise<StepReport>;
      /** Called instead of `run` after a cancellation. By then, agents refuse the step's requests. */
      cancel?(context: RunContext, step: S, plan: P, baseline: B): Promise<void>;
    }
  | {
      /** A step that needs no baseline: it has no effect, or acts only through tasks and log entries that name it. */
      observe(context: RunContext, step: S, plan: P): Promise<StepReport>;
    };

/** A kind of operation: the rules for each action that its plans can contain. */
export interface Kind<P extends Plan = Plan, B extends Baseline = Baseline> {
  readonly steps: {
    readonly [A in P["steps"][number]["action"]]: StepRules<P, P["steps"][number] & { readonly action: A }, B>;
  };
  /** For `Definition.rollsBack`. An error ends the rollback and is only logged, so it must retry what matters. */
  rollback?(context: RunContext, plan: P): Promise<void>;
}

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
  /** The data node that the wait depends on. Its removal ends the wait, which would only keep other operations out. */
  readonly node?: string;
  /** Read after each poll. The time starts again whenever it has a new value other than null. */
  readonly progress?: () => string | number | null;
  /** The pause between polls, instead of `pollPauseMs`. It does not apply after an error. */
  readonly everyMs?: number;
}

const afterErrorMs = 200;
/** An accepted request is lost if its agent dies before it has acted. */
const askAgainMs = 5000;
/** After a temporary refusal. Each request costs its receiver a round of checks. */
const retryMs = 1000;

/** What a wait still lacks. */
export interface NotYet {
  readonly kind: "not-yet";
  readonly why: string;
}

export function notYet(why: string): NotYet {
  return { kind: "not-yet", why };
}

export function isNotYet(seen: object): seen is NotYet {
  return "kind" in seen && seen.kind === "not-yet";
}

/** Calls `check` until it has a result, or the time is up. An error other than an `OperationError` counts as `NotYet`. */
export function poll<T extends object>(
  { clock, isObsolete, leader }: Pick<StepContext, "clock" | "isObsolete" | "leader">,
  { ms, node, progress, everyMs }: Limit,
  check: () => Promise<T | NotYet>,
): Promise<T | NotYet> {
  const startedMs = clock.now();
  let untilMs = startedMs + ms;
  let reached: string | number | null = null;
  let pauseMs = 0;
  const look = () => {
    if (isObsolete()) throw new Obsolete();
    pauseMs = everyMs ?? pollPauseMs(clock.now() - startedMs);
    return check().catch((error: unknown) => {
      if (error instanceof OperationError) throw error;
      pauseMs = afterErrorMs;
      return notYet(describeError(error));
    });
  };
  const isFinal = (seen: T | NotYet) => {
    if (!isNotYet(seen)) return true;
    if (node !== undefined && leader !== undefined) requireDataNode(leader, node);
    const position: string | number | null = progress?.() ?? reached;
    if (position !== reached) untilMs = clock.now() + ms;
    reached = position;
    return clock.now() >= untilMs;
  };
  return waitUntil(clock, look, Number.POSITIVE_INFINITY, () => pauseMs, isFinal);
}

/** Only the leader can tell, because a restarted agent may not know all members yet. */
function requireDataNode({ state }: LeaderAccess, node: string): void {
  if (state().members.some(({ name, kind }) => name === node && kind === "data")) return;
  // As for any server that does not return, this code also ends the automatic restarts after an update.
  throw new OperationError("timeout", `node "${node}" was removed during the operation`, "See pg_replica history.");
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
    // A refusal counts only after another poll, because the request of an earlier runner may have caused it.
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

/** Keeps an error within what a log entry may hold. */
const longestMessage = 2000;

export function failureOf(error: unknown): Failure {
  return {
    code: codeOf(error),
    message: describeError(error).slice(0, longestMessage),
    hint: hintOf(error).slice(0, longestMessage),
    isRefusal: error instanceof OperationError && error.isRefusal,
  };
}
