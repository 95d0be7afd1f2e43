/** The public form of an operation's record, which HTTP, the page and the CLI share. */

import { describeStatus, operationName } from "../control/operations/progress.js";
import { definitionOf } from "../control/state/operations/kinds.js";
import type { Operation } from "../control/state/operations/record.js";

export interface OperationBody {
  readonly id: number;
  readonly kind: string;
  readonly status: Operation["status"];
  readonly summary: string;
  readonly requested_by: string;
  readonly canceled_by: string | null;
  readonly started_at: string;
  readonly updated_at: string;
  /** Counts from 1; null after a success. */
  readonly current_step: number | null;
  readonly steps: ReadonlyArray<{
    readonly description: string;
    readonly node: string;
    readonly status: Operation["status"] | "pending";
    readonly messages: readonly string[];
    readonly warnings: readonly string[];
  }>;
  readonly error: { readonly code: string; readonly message: string; readonly hint: string } | null;
}

export function operationBody(operation: Operation): OperationBody {
  const { id, plan, status, reports, failure } = operation;
  return {
    id,
    kind: definitionOf(plan).title,
    status,
    summary: `${operationName(operation)} ${describeStatus(operation)}`,
    requested_by: operation.requestedBy,
    canceled_by: operation.canceledBy ?? null,
    started_at: new Date(operation.startedAtMs).toISOString(),
    updated_at: new Date(operation.updatedAtMs).toISOString(),
    current_step: status === "succeeded" ? null : reports.length + 1,
    steps: plan.steps.map(({ text, node }, index) => ({
      description: text,
      node,
      status: index < reports.length ? "succeeded" : index === reports.length ? status : "pending",
      messages: reports[index]?.messages ?? [],
      warnings: reports[index]?.warnings ?? [],
    })),
    error: failure === undefined ? null : { code: failure.code, message: failure.message, hint: failure.hint },
  };
}
