/** How the entries of an operation change the replicated state. */

import type { Millis } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { StepCommand } from "../state/entries.js";
import { definitionOf } from "../state/operations/kinds.js";
import type { Operation } from "../state/operations/record.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse } from "../state/outcome.js";
import { exclusionOf, staleStep } from "./conflict.js";
import {
  activeOperation,
  afterStepCommand,
  currentStep,
  describeStatus,
  isActive,
  isPastReturn,
  isRetrying,
  leftovers,
  newOperation,
  nextOperationId,
  operationName,
} from "./progress.js";

const operationsKept = 10;

export function startOperation(state: ControlState, command: CommandOf<"startOperation">, place: Place): Applied {
  const { id, plan, requestedBy, atMs } = command;
  const conflict = exclusionOf(state);
  if (conflict !== null) return { state, outcome: conflict };
  // Require the next ID, so that a repeated entry does not run the operation again.
  if (id !== nextOperationId(state)) return refuse(state, "in-progress", "another operation has run in the meantime");
  if (!definitionOf(plan).needsNoPrimary && (state.phase.kind !== "steady" || state.handover !== null)) {
    return refuse(state, "in-progress", "a failover or switchover is in progress");
  }
  if (plan.steps.length === 0) return refuse(state, "bad-request", "an operation needs at least one step");
  const operation = newOperation(id, plan, requestedBy, atMs);
  const operations = [...(state.operations ?? []), operation].slice(-operationsKept);
  const text = sentence(operation, `was started by ${requestedBy}`);
  return accept(note({ ...state, operations }, command, place, null, null, text));
}

export function recordStep(state: ControlState, command: CommandOf<StepCommand["type"]>, place: Place): Applied {
  const active = activeOperation(state);
  const next = active === undefined ? null : afterStepCommand(active, command, command.atMs);
  if (next === null) return { state, outcome: staleStep(command.step) };
  const changed = withOperation(state, next);
  if (isActive(next)) return accept(changed);
  return accept(note(changed, command, place, null, null, sentence(next, describeStatus(next))));
}

/**
 * Marks an operation as canceling, which its runner then completes. Canceling an operation that has ended only
 * dismisses the warnings about it.
 */
export function cancelOperation(state: ControlState, command: CommandOf<"cancelOperation">): Applied {
  const { id, requestedBy: canceledBy, atMs } = command;
  const operation = state.operations?.find((operation) => operation.id === id);
  if (operation === undefined) return refuse(state, "no-operation", `there is no operation ${id}`);
  if (operation.status === "succeeded" && leftovers(operation).length === 0) {
    return refuse(state, "no-operation", `${operationName(operation)} has already succeeded`);
  }
  if (operation.canceledBy !== undefined) return accept(state);
  if (!isActive(operation)) return accept(withOperation(state, { ...operation, canceledBy }));
  if (operation.status === "canceling") return accept(withOperation(state, { ...operation, canceledBy }));
  const { dispensable = [], dispensableOnFailure = [] } = definitionOf(operation.plan);
  const skippable = [...dispensable, ...(isRetrying(operation) ? dispensableOnFailure : [])];
  if (isPastReturn(operation) && !skippable.includes(currentStep(operation)?.action ?? "")) {
    return refuse(state, "no-return", `${operationName(operation)} has passed its point of no return`);
  }
  const { failure: _, ...rest } = operation;
  return accept(withOperation(state, { ...rest, status: "canceling", canceledBy, updatedAtMs: atMs }));
}

/** Ends the active operation without its runner, when the cluster for which it was planned no longer exists. */
export function abandonOperation(state: ControlState, canceledBy: string, atMs: Millis): ControlState {
  const active = activeOperation(state);
  if (active === undefined) return state;
  const { baseline: _, failure: _failure, ...rest } = active;
  return withOperation(state, { ...rest, status: "canceled", canceledBy, updatedAtMs: atMs });
}

/**
 * Replaces the operation's record. If it is no longer running, any stop of the cluster for it ends in the same entry.
 */
function withOperation(state: ControlState, operation: Operation): ControlState {
  const { stop, ...running } = state;
  const isOver = stop?.operation === operation.id && operation.status !== "running";
  return {
    ...(isOver ? running : state),
    operations: (state.operations ?? []).map((other) => (other.id === operation.id ? operation : other)),
  };
}

function sentence(operation: Operation, predicate: string): string {
  return `O${operationName(operation).slice(1)} ${predicate.replace(/\.$/, "")}.`;
}
