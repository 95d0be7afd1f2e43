/** Does the next piece of an operation's work. */
import { describeError } from "../../control/errors.js";
import { currentStep } from "../../control/operations/progress.js";
import type { Failure, Operation, Plan, Step, StepCommand } from "../../control/operations/record.js";
import { rollingRestart } from "./rolling-restart/steps.js";
import { type Kind, Obsolete, OperationError, type StepContext, type StepRules } from "./step.js";

const kinds: Readonly<Record<Plan["kind"], Kind>> = { rollingRestart };

/** Keeps an error within what a log entry may hold. */
const longestMessage = 2000;

/** Returns the entry that records the work, or null if it became obsolete. */
export async function advance(operation: Operation, context: StepContext): Promise<StepCommand | null> {
  const { plan, baseline, status } = operation;
  const current = currentStep(operation);
  if (current === undefined) return null;
  const step = { operation: operation.id, index: operation.reports.length };
  const rules = kinds[plan.kind][current.action] as StepRules<Step>;
  try {
    if (status === "canceling") {
      if ("run" in rules && baseline !== undefined) await rules.cancel?.(context, current, plan, baseline);
      return { type: "abortOperation", step, failure: null };
    }
    if ("observe" in rules) return { type: "completeStep", step, report: await rules.observe(context, current, plan) };
    if (baseline === undefined)
      return { type: "beginStep", step, baseline: await rules.prepare(context, current, plan) };
    return { type: "completeStep", step, report: await rules.run(context, current, plan, baseline) };
  } catch (error) {
    if (error instanceof Obsolete || context.isObsolete()) return null;
    return { type: "abortOperation", step, failure: failureOf(error) };
  }
}

function failureOf(error: unknown): Failure {
  const { code, message, hint, isRefusal } =
    error instanceof OperationError ? error : new OperationError("internal", describeError(error), "");
  return { code, message: message.slice(0, longestMessage), hint: hint.slice(0, longestMessage), isRefusal };
}
