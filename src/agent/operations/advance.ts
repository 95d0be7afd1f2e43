/** Does the next piece of an operation's work. */

import { describeError } from "../../control/errors.js";
import { currentStep, isRollingBack, operationName } from "../../control/operations/progress.js";
import type { StepCommand } from "../../control/state/entries.js";
import type { Operation } from "../../control/state/operations/record.js";
import { stepContextFor } from "../feature-powers.js";
import { agentFeatures } from "../features.js";
import { failureOf, type Kind, Obsolete, OperationError, type StepContext, type StepRules } from "../steps/step.js";
import { rollingRestart } from "./rolling-restart/steps.js";

/** Returns the entry that records the work, or null if it became obsolete. */
export async function advance(operation: Operation, given: StepContext): Promise<StepCommand | null> {
  const { plan, baseline, status } = operation;
  const current = currentStep(operation);
  if (current === undefined) return null;
  const step = { operation: operation.id, index: operation.reports.length };
  const feature = agentFeatures.parts.find((feature) => feature.operation === plan.kind);
  const context = { ...(feature === undefined ? given : stepContextFor(feature, given)), operation };
  const kind = (feature === undefined ? rollingRestart : (await feature.load()).steps) as Kind;
  const rules = kind.steps[current.action] as StepRules;
  try {
    if (status === "canceling") {
      if ("run" in rules && baseline !== undefined) await rules.cancel?.(context, current, plan, baseline);
      if (isRollingBack(operation)) await kind.rollback?.(context, plan);
      return { type: "abortOperation", step, failure: null };
    }
    if ("observe" in rules) return { type: "completeStep", step, report: await rules.observe(context, current, plan) };
    if (baseline === undefined)
      return { type: "beginStep", step, baseline: await rules.prepare(context, current, plan) };
    return { type: "completeStep", step, report: await rules.run(context, current, plan, baseline) };
  } catch (error) {
    if (error instanceof Obsolete || context.isObsolete()) return null;
    if (isRollingBack(operation)) {
      context.leader?.log.warning(`the rollback of ${operationName(operation)} is incomplete: ${describeError(error)}`);
      return { type: "abortOperation", step, failure: null };
    }
    const known = error instanceof OperationError ? error : new OperationError("internal", describeError(error), "");
    return { type: "abortOperation", step, failure: failureOf(known) };
  }
}
