/** The records of operations for anonymous readers. What a step reports can quote a tool, a log or the history. */

import { updateUser } from "../../control/server/updates.js";
import type { BasePlan, BaseStep } from "../../control/state/operations/definition.js";
import type { Failure, Operation, Plan, StepReport } from "../../control/state/operations/record.js";
import { cached, each, fields, hidden, shown } from "../allow-list.js";

const details = 'see "pg_replica operation show"';

/** A requester has the form "USER on node NAME". */
function anonymousRequester(requester: string): string {
  const [, user, node] = /^(.*) on node (\S+)$/s.exec(requester) ?? [];
  return `${user === updateUser ? user : "an operator"}${node === undefined ? "" : ` on node ${node}`}`;
}

/** The texts of other steps can name a role, a parameter or a restore point. */
function anonymousStep(text: string, { action, node }: BaseStep): string {
  if (["switchover", "awaitReplay", "checkLimits"].includes(action)) return text;
  return action === "restart" ? text.replace(/ to lower .*(?=, which)/, "") : `${action} (${node})`;
}

/** Keeps only what all kinds of operation have. */
const basePlan = fields<BasePlan>({
  kind: shown,
  timeoutMs: shown,
  steps: each<BaseStep>({ action: shown, node: shown, text: anonymousStep }),
});

export const anonymousOperations = cached(
  each<Operation>({
    id: shown,
    plan: (plan) => basePlan(plan) as Plan,
    requestedBy: anonymousRequester,
    canceledBy: anonymousRequester,
    startedAtMs: shown,
    updatedAtMs: shown,
    status: shown,
    reports: each<StepReport>({
      messages: () => [],
      // Each can become a finding, and the metrics count those.
      warnings: (warnings) => warnings.map((_, at) => `${details} for warning ${at + 1}`),
      facts: hidden,
    }),
    baseline: hidden,
    failure: fields<Failure>({ code: shown, message: () => details, hint: () => "", isRefusal: shown }),
  }),
);
