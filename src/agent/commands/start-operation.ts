/** The command that records an operation, which the Raft leader then runs (docs/internals/operations.md). */
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { checkPlan, type Plan } from "../../control/state/operations/record.js";
import type { Network } from "../environment.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, namedMember, requester, requireNoOperation } from "../requests/context.js";
import { checkedByHandler, noResult, operationId, userArg } from "../requests/schemas.js";

/** The caller chooses the ID, so that it can repeat a request whose answer was lost. */
export const startOperation = command({
  args: v.object({ id: operationId, plan: checkedByHandler<Plan>(), user: userArg }),
  result: noResult,
  permission: "operate",
  // The other kinds discard data, replace credentials, or name programs for every node to run.
  needsAdmin: ({ plan }) => v.is(v.object({ kind: v.pipe(v.string(), v.notValue("rollingRestart")) }), plan),
  runsOn: "receiver",
  protocol: 3,
  async run(context, { id, plan: input, user }, { network }: { readonly network: Pick<Network, "isAuthenticated"> }) {
    // The leader's requests would be refused by the other nodes.
    if (!network.isAuthenticated()) {
      const hint = "Set pg_replica.secret_file on every node first.";
      throw new CommandError("not-authenticated", "operations require a cluster secret or certificates", hint);
    }
    const plan = parsePlan(input);
    for (const { node } of plan.steps) namedMember(context, node);
    requireNoOperation(context);
    accepted(
      context,
      await context.submit({ type: "startOperation", id, plan, requestedBy: requester(context, user) }),
    );
    return null;
  },
});

function parsePlan(input: unknown): Plan {
  try {
    return checkPlan(input, "plan");
  } catch (error) {
    const hint = "Check that the command and the agent have the same version.";
    throw new CommandError("bad-request", `invalid argument: ${describeError(error)}`, hint, "22023");
  }
}
