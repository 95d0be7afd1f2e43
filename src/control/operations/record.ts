/**
 * The record of an operation with several steps, as the replicated state holds it (docs/internals/operations.md).
 * Unauthenticated readers see it, so it must never contain a secret.
 */
import type { LogIndex, Millis } from "../../raft/types.js";
import * as c from "../values/check.js";

export const operationKinds = { rollingRestart: "rolling restart" } as const;

export type Step = {
  /** The node that the step changes or waits for. */
  readonly node: string;
  /** An imperative phrase, such as "restart db2". */
  readonly text: string;
} & (
  | { readonly action: "restart" | "awaitReplay" | "checkLimits" }
  | { readonly action: "switchover"; readonly to: string }
);

/** What the operator agreed to. It does not change while the operation runs. */
export interface Plan {
  readonly kind: keyof typeof operationKinds;
  readonly steps: readonly Step[];
  /** The primary that the steps were chosen for; null in a standby cluster. */
  readonly primary: string | null;
  /** How long each wait within a step may last. */
  readonly timeoutMs: Millis;
  /** As in `DrainOptions`. */
  readonly drain?: { readonly timeoutMs: Millis | null; readonly force: boolean };
}

/** What a step saw before its first effect. Whoever resumes the step tells from this whether the effect has happened. */
export interface Baseline {
  /** The start time of the server of the step's node. */
  readonly startedAt: string | null;
  readonly timeline: number | null;
  /** The index of the newest history entry. */
  readonly historyIndex: LogIndex;
}

/** What a completed step tells the operator. */
export interface StepReport {
  readonly messages: readonly string[];
  readonly warnings: readonly string[];
}

export interface Failure {
  readonly code: string;
  readonly message: string;
  readonly hint: string;
  /** True if an agent refused a request, as opposed to a request that did not have its effect. */
  readonly isRefusal: boolean;
}

export const operationStatuses = ["running", "canceling", "succeeded", "failed", "canceled"] as const;

export interface Operation {
  /** Counts from 1. */
  readonly id: number;
  readonly plan: Plan;
  readonly requestedBy: string;
  /** This and `updatedAtMs` are the proposer's wall-clock time, for display only. */
  readonly startedAtMs: Millis;
  readonly updatedAtMs: Millis;
  readonly status: (typeof operationStatuses)[number];
  /** One for each completed step, so its length is the index of the current step. */
  readonly reports: readonly StepReport[];
  /** Present once the current step may have had an effect. */
  readonly baseline?: Baseline;
  readonly failure?: Failure;
  /** Who canceled the operation, or dismissed its failure. */
  readonly canceledBy?: string;
}

/** Names a step. A request that carries it is refused unless that step is under way. */
export interface StepId {
  readonly operation: number;
  readonly index: number;
}

export type OperationCommand =
  | { readonly type: "startOperation"; readonly id: number; readonly plan: Plan; readonly requestedBy: string }
  | { readonly type: "cancelOperation"; readonly id: number; readonly requestedBy: string }
  | StepCommand;

/** The entries by which a runner records its progress. */
export type StepCommand =
  | { readonly type: "beginStep"; readonly step: StepId; readonly baseline: Baseline }
  | { readonly type: "completeStep"; readonly step: StepId; readonly report: StepReport }
  /** Without a failure, this completes a cancellation. */
  | { readonly type: "abortOperation"; readonly step: StepId; readonly failure: Failure | null };

/** A plan is part of every snapshot and view, and history and terminals quote its steps. */
const mostSteps = 256;
const longestWaitMs = 3_600_000;
const phrase = c.where(c.name, (text) => /^\P{Cc}{1,500}$/u.test(text), "one line of at most 500 characters");
const waitMs = (leastMs: Millis) => c.where(c.integer(leastMs), (ms) => ms <= longestWaitMs, "at most an hour");

const stepFields = { node: phrase, text: phrase };
const plainStep = c.object<Exclude<Step, { action: "switchover" }>>({
  action: c.oneOf("restart", "awaitReplay", "checkLimits"),
  ...stepFields,
});
const step = c.tagged<Step>("action", {
  restart: plainStep,
  awaitReplay: plainStep,
  checkLimits: plainStep,
  switchover: c.object<Extract<Step, { action: "switchover" }>>({
    action: c.oneOf("switchover"),
    ...stepFields,
    to: phrase,
  }),
});

export const checkPlan = c.object<Plan>({
  kind: c.oneOf("rollingRestart"),
  steps: c.where(c.list(step), (steps) => steps.length <= mostSteps, `at most ${mostSteps} steps`),
  primary: c.nullable(phrase),
  timeoutMs: waitMs(1),
  drain: c.optional(c.object<NonNullable<Plan["drain"]>>({ timeoutMs: c.nullable(waitMs(0)), force: c.boolean })),
});
export const checkStepId = c.object<StepId>({ operation: c.integer(1), index: c.integer(0) });
export const checkBaseline = c.object<Baseline>({
  startedAt: c.nullable(c.text),
  timeline: c.nullable(c.integer(0)),
  historyIndex: c.integer(0),
});
export const checkStepReport = c.object<StepReport>({ messages: c.list(c.text), warnings: c.list(c.text) });
export const checkFailure = c.object<Failure>({ code: c.name, message: c.text, hint: c.text, isRefusal: c.boolean });
export const checkOperation = c.object<Operation>({
  id: c.integer(1),
  plan: checkPlan,
  requestedBy: c.text,
  startedAtMs: c.millis,
  updatedAtMs: c.millis,
  status: c.oneOf(...operationStatuses),
  reports: c.list(checkStepReport),
  baseline: c.optional(checkBaseline),
  failure: c.optional(checkFailure),
  canceledBy: c.optional(c.text),
});
