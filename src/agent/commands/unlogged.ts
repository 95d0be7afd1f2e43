/** Warns of the unlogged data that a switchover would discard. */
import * as v from "valibot";
import { memberById } from "../../control/state/queries.js";
import { command } from "../requests/command.js";
import { type CommandContext, primaryId } from "../requests/context.js";
import { noArgs } from "../requests/schemas.js";
import { unloggedLoss } from "../server/unlogged.js";

/** Measures this node's server. */
export const unloggedBytes = command({
  args: noArgs,
  result: v.number(),
  permission: "read",
  runsOn: "receiver",
  run: (context) => context.inPlace.unloggedBytes(),
});

export const unloggedWarning = command({
  args: noArgs,
  result: v.nullable(v.string()),
  permission: "read",
  runsOn: "receiver",
  run: findUnloggedWarning,
});

/** Returns null if there is no primary, or its unlogged tables are known to be empty. */
export async function findUnloggedWarning(context: CommandContext): Promise<string | null> {
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined) return null;
  const measured =
    primary.id === context.selfId ? context.inPlace.unloggedBytes() : context.askMember(primary, "unloggedBytes", {});
  return unloggedLoss(context.clock, primary.name, measured);
}
