/** The part of an operation during which poolers keep their clients waiting, even while no agent answers. */

import {
  activeOperation,
  currentStep,
  isPastReturn,
  type WithOperations,
} from "../../../control/operations/progress.js";
import type { Millis } from "../../../raft/types.js";
import { pausedActions } from "../../upgrade/state/operation.js";
import { holdLimitMs } from "./route.js";

export interface PlannedPause {
  /** How long it may last in all, including the start of the servers. */
  readonly holdMs: Millis;
  /** True if clients are to wait even though the primary accepts writes. */
  readonly outlastsOpening: boolean;
}

export function plannedPause(state: WithOperations): PlannedPause | null {
  const operation = activeOperation(state);
  if (operation?.plan.kind !== "majorUpgrade") return null;
  const { plan, failure } = operation;
  if (!pausedActions.some((action) => action === currentStep(operation)?.action)) return null;
  const awaitsStatistics = plan.steps.some(({ action }) => action === "sample") && failure === undefined;
  return { holdMs: plan.pauseLimitMs + holdLimitMs, outlastsOpening: awaitsStatistics && isPastReturn(operation) };
}
