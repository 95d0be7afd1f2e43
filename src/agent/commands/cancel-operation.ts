/** Cancels an operation, or dismisses the warning about one that has failed. */
import * as v from "valibot";
import { command } from "../requests/command.js";
import { accepted, requester } from "../requests/context.js";
import { noResult, operationId, userArg } from "../requests/schemas.js";

export const cancelOperation = command({
  args: v.object({ id: operationId, user: userArg }),
  result: noResult,
  permission: "operate",
  hasDryRun: true,
  runsOn: "receiver",
  protocol: 3,
  async run(context, { id, user }) {
    accepted(context, await context.submit({ type: "cancelOperation", id, requestedBy: requester(context, user) }));
    return null;
  },
});
