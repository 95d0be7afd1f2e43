/** The commands of an operation, which the Raft leader runs once it is recorded (docs/internals/operations.md). */

import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { type Plan, planSchema } from "../../control/state/operations/record.js";
import { parse } from "../../control/values/schema.js";
import type { Network } from "../environment.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, namedMember, requester, requireNoOperation } from "../requests/context.js";
import { checkedByHandler, nodeArg, noResult, operationId, outline, stepArg, userArg } from "../requests/schemas.js";
import type { NodeTasks, TaskStatus } from "../steps/node-tasks.js";

/** The caller chooses the ID, so that it can repeat a request whose answer was lost. */
export const startOperation = command({
  args: v.object({ id: operationId, plan: checkedByHandler<Plan>(), user: userArg }),
  result: noResult,
  permission: "operate",
  // The other kinds discard data, replace credentials, or name programs for every node to run.
  needsAdmin: ({ plan }) => v.is(v.object({ kind: v.pipe(v.string(), v.notValue("rollingRestart")) }), plan),
  runsOn: "receiver",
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
    return parse(planSchema, input, "plan");
  } catch (error) {
    const hint = "Check that the command and the agent have the same version.";
    throw new CommandError("bad-request", `invalid argument: ${describeError(error)}`, hint, "22023");
  }
}

/** Cancels an operation, or dismisses the warning about one that has failed. */
export const cancelOperation = command({
  args: v.object({ id: operationId, user: userArg }),
  result: noResult,
  permission: "operate",
  hasDryRun: true,
  runsOn: "receiver",
  async run(context, { id, user }) {
    accepted(context, await context.submit({ type: "cancelOperation", id, requestedBy: requester(context, user) }));
    return null;
  },
});

/** Sent by a step, to run a task on a node. */
export const runTask = command({
  args: v.object({
    node: nodeArg,
    step: stepArg.wrapped,
    name: v.string(),
    input: v.record(v.string(), v.unknown()),
    isRollback: v.boolean(),
  }),
  result: outline<TaskStatus>(v.object({})),
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, request, { tasks }: { readonly tasks: Pick<NodeTasks, "request"> }) => tasks.request(request),
});
