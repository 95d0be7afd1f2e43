/** How a record changes as its operation proceeds. The replicated state and a CLI that runs the steps itself share this. */

import type { Millis } from "../../raft/types.js";
import type { StepCommand } from "../state/entries.js";
import { definitionOf } from "../state/operations/kinds.js";
import type { Failure, Operation, Plan, Step, StepId } from "../state/operations/record.js";

/** The replicated state, or a node's view of it. */
export interface WithOperations {
  readonly operations?: readonly Operation[];
}

export function newOperation(id: number, plan: Plan, requestedBy: string, atMs: Millis): Operation {
  return { id, plan, requestedBy, startedAtMs: atMs, updatedAtMs: atMs, status: "running", reports: [] };
}

/** Returns null if `command` is late or repeated. */
export function afterStepCommand(operation: Operation, command: StepCommand, atMs: Millis): Operation | null {
  if (!isActive(operation) || !isAtStep(operation, command.step)) return null;
  const { baseline, ...rest } = { ...operation, updatedAtMs: atMs };
  switch (command.type) {
    case "beginStep":
      // Keep the first baseline. A second one could be from after the step's effect, which would then be repeated.
      return baseline === undefined && operation.status === "running" ? { ...rest, baseline: command.baseline } : null;
    case "completeStep": {
      // Complete no step during a rollback, because that step could be the point of no return.
      if (isRollingBack(operation)) return null;
      const { failure: _, ...recovered } = rest;
      const reports = [...operation.reports, command.report];
      return { ...recovered, reports, ...(reports.length === operation.plan.steps.length && { status: "succeeded" }) };
    }
    case "abortOperation":
      if (command.failure !== null) return afterFailure({ ...operation, updatedAtMs: atMs }, command.failure);
      if (operation.status !== "canceling") return null;
      return { ...rest, status: operation.failure === undefined ? "canceled" : "failed" };
  }
}

function afterFailure(operation: Operation, failure: Failure): Operation | null {
  const { baseline: _, ...ended } = operation;
  // Ignore failures during a rollback. The rollback reports none, so this is a late failure of the step, which must not
  // end it.
  if (isRollingBack(operation)) return null;
  if (operation.status === "running" && isPastReturn(operation)) return { ...operation, failure };
  if (operation.status === "running" && definitionOf(operation.plan).rollsBack)
    return { ...operation, status: "canceling", failure };
  return { ...ended, status: "failed", failure };
}

export function isPastReturn({ plan, reports }: Operation): boolean {
  const { pointOfNoReturn } = definitionOf(plan);
  return plan.steps.slice(0, reports.length).some(({ action }) => action === pointOfNoReturn);
}

export function isRollingBack(operation: Operation): boolean {
  return operation.status === "canceling" && !!definitionOf(operation.plan).rollsBack && !isPastReturn(operation);
}

/** True if the current step has failed past the point of no return, and is being retried. */
export function isRetrying({ status, failure }: Operation): boolean {
  return status === "running" && failure !== undefined;
}

/** The facts of the last completed step with this action. */
export function factsOf<T>({ plan, reports }: Operation, action: Step["action"]): T | undefined {
  return reports.findLast((_, index) => plan.steps[index]?.action === action)?.facts as T | undefined;
}

/** What an operation that has succeeded has left to the operator. */
export function leftovers({ plan, reports, status }: Operation): string[] {
  const { leavesWork = [] } = definitionOf(plan);
  const steps = status === "succeeded" ? plan.steps : [];
  return steps.flatMap(({ action }, index) => (leavesWork.includes(action) && reports[index]?.warnings) || []);
}

export function isActive({ status }: Operation): boolean {
  return status === "running" || status === "canceling";
}

/** At most one operation is active, and it is the newest. */
export function activeOperation({ operations }: WithOperations): Operation | undefined {
  const newest = operations?.at(-1);
  return newest !== undefined && isActive(newest) ? newest : undefined;
}

export function nextOperationId({ operations }: WithOperations): number {
  return (operations?.at(-1)?.id ?? 0) + 1;
}

/** The step that is under way, or at which the operation ended. Undefined after a success. */
export function currentStep({ plan, reports }: Operation): Step | undefined {
  return plan.steps[reports.length];
}

export function isAtStep({ id, reports }: Operation, step: StepId): boolean {
  return step.operation === id && step.index === reports.length;
}

/** Such as "operation 3 (rolling restart)". */
export function operationName({ id, plan }: Operation): string {
  return `operation ${id} (${definitionOf(plan).title})`;
}

/** Such as "step 2 of 3 (restart db2)". */
export function describeStep(operation: Operation): string {
  const { plan, reports } = operation;
  return `step ${reports.length + 1} of ${plan.steps.length} (${currentStep(operation)?.text})`;
}

/** Completes a sentence that begins with the operation's name. */
export function describeStatus(operation: Operation): string {
  const { status, failure, canceledBy } = operation;
  if (status === "succeeded") return "succeeded";
  const step = describeStep(operation);
  if (status === "failed") return `failed at ${step}: ${failure?.message}`;
  if (status === "canceled") {
    const kept = isPastReturn(operation) ? ", too late to undo its earlier steps" : "";
    return `was canceled at ${step} by ${canceledBy}${kept}`;
  }
  if (failure !== undefined)
    return `${status === "running" ? "retries" : "is being rolled back from"} ${step}, which failed: ${failure.message}`;
  return status === "running" ? `is at ${step}` : `is being canceled at ${step}`;
}
