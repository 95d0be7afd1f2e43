/** The operations in a node's view, and what `doctor` says about them. */
import type { Millis } from "../../raft/types.js";
import { definitionOf } from "../state/operations/kinds.js";
import { type Finding, warning } from "../values/findings.js";
import type { NodeView } from "../view/node-view.js";
import {
  currentStep,
  describeStatus,
  isActive,
  isRetrying,
  leftovers,
  operationName,
  type WithOperations,
} from "./progress.js";

type OperationsView = Pick<NodeView, "operations" | "operationIdleMs">;

/** Added to the longest that a step waits, for elections and clock differences. */
const graceMs = 60_000;
/** A step waits for its preconditions, or for a switchover and then a server, before it changes the record. */
const waitsPerEntry = 2;

export function operationsView({ operations }: WithOperations, wallMs: Millis): OperationsView {
  const newest = operations?.at(-1);
  if (operations === undefined || newest === undefined) return {};
  return { operations, ...(isActive(newest) && { operationIdleMs: Math.max(0, wallMs - newest.updatedAtMs) }) };
}

/** Warns if the newest operation has failed, has left work, or has outlasted its time limits. */
export function operationFindings({ operations, operationIdleMs = 0 }: OperationsView): Finding[] {
  const newest = operations?.at(-1);
  if (newest === undefined) return [];
  const { id, plan, failure, canceledBy } = newest;
  const [subject, problem] = [`operation ${id}`, `${operationName(newest)} ${describeStatus(newest)}`];
  const cancel = `"pg_replica operation cancel ${id}"`;
  if (isRetrying(newest)) return [warning("operation", subject, problem, failure?.hint || "Correct the cause.")];
  if (failure !== undefined && canceledBy === undefined) {
    const fix = `${failure.hint} Then run the operation again, or dismiss this warning with ${cancel}.`;
    return [warning("operation", subject, problem, fix.trim())];
  }
  if (newest.status === "succeeded" && canceledBy === undefined) {
    const fix = `When that is done, dismiss this warning with ${cancel}.`;
    return leftovers(newest).map((work) =>
      warning("operation", subject, `after ${operationName(newest)}: ${work}`, fix),
    );
  }
  if (definitionOf(plan).lengthy?.includes(currentStep(newest)?.action ?? "")) return [];
  if (operationIdleMs <= waitsPerEntry * plan.timeoutMs + graceMs) return [];
  const stuck = `${problem}, and has not advanced for ${Math.round(operationIdleMs / 1000)} s`;
  return [warning("operation", subject, stuck, `See the log of the Raft leader, or run ${cancel}.`)];
}
