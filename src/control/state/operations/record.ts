/**
 * The record of an operation with several steps, as the replicated state holds it (docs/internals/operations.md).
 * Readers of the status see it, so it must never contain a secret.
 */
import * as v from "valibot";
import * as s from "../../values/schema.js";
import { type Plan, planSchema } from "./kinds.js";

export { type Plan, planSchema };
export type Step = Plan["steps"][number];

/** JSON values whose meaning only the steps of one kind know. */
export type Facts = { readonly [name: string]: unknown };

/** What a step saw before its first effect. Whoever resumes the step tells from this whether the effect has happened. */
export type Baseline = Facts;

/** What a completed step tells the operator. */
export const stepReportSchema = s.object({
  messages: s.list(s.text),
  warnings: s.list(s.text),
  /** For later steps. */
  facts: s.optional(s.jsonObject),
});
export type StepReport = s.Infer<typeof stepReportSchema>;

export const failureSchema = s.object({
  code: s.name,
  message: s.text,
  hint: s.text,
  /** True if an agent refused a request, as opposed to a request that did not have its effect. */
  isRefusal: v.boolean(),
});
export type Failure = s.Infer<typeof failureSchema>;

const operationStatuses = ["running", "canceling", "succeeded", "failed", "canceled"] as const;

export const operationSchema = s.object({
  /** Counts from 1. */
  id: s.integer(1),
  plan: planSchema,
  requestedBy: s.text,
  /** This and `updatedAtMs` are the proposer's wall-clock time, for display only. */
  startedAtMs: s.millis,
  updatedAtMs: s.millis,
  status: v.picklist(operationStatuses),
  /** One for each completed step, so its length is the index of the current step. */
  reports: s.list(stepReportSchema),
  /** Present once the current step may have had an effect. */
  baseline: s.optional(s.jsonObject),
  /** An active operation that has one is being rolled back, or retries its step. */
  failure: s.optional(failureSchema),
  /** Who canceled the operation, or dismissed its failure. */
  canceledBy: s.optional(s.text),
});
export type Operation = s.Infer<typeof operationSchema>;

/** Names a step. A request that carries it is refused unless that step is under way. */
export const stepIdSchema = s.object({ operation: s.integer(1), index: s.counter });
export type StepId = s.Infer<typeof stepIdSchema>;
