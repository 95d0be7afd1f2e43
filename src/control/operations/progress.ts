/** How a record changes as its operation proceeds. The replicated state and a CLI that runs the steps itself share this. */
import type { Millis } from "../../raft/types.js";
import { type Operation, operationKinds, type Plan, type Step, type StepCommand, type StepId } from "./record.js";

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
      // A second baseline could be from after the effect, which would then be repeated.
      return baseline === undefined && operation.status === "running" ? { ...rest, baseline: command.baseline } : null;
    case "completeStep": {
      const reports = [...operation.reports, command.report];
      return { ...rest, reports, ...(reports.length === operation.plan.steps.length && { status: "succeeded" }) };
    }
    case "abortOperation":
      if (command.failure !== null) return { ...rest, status: "failed", failure: command.failure };
      return operation.status === "canceling" ? { ...rest, status: "canceled" } : null;
  }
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
  return `operation ${id} (${operationKinds[plan.kind]})`;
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
  if (status === "canceled") return `was canceled at ${step} by ${canceledBy}`;
  return status === "running" ? `is at ${step}` : `is being canceled at ${step}`;
}
