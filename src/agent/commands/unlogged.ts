/** Warns of the unlogged data that a switchover would discard. */
import * as v from "valibot";
import { memberById } from "../../control/state/queries.js";
import { command } from "../requests/command.js";
import { type CommandContext, primaryId } from "../requests/context.js";
import { flag, noArgs } from "../requests/schemas.js";
import { ifMeasuredInTime, totalBytes, unloggedLoss } from "../server/unlogged.js";

/** Measures this node's server. Only agents of 0.10.0 ask for this. */
export const unloggedBytes = command({
  args: noArgs,
  result: v.number(),
  permission: "read",
  runsOn: "receiver",
  run: async (context) => totalBytes((await context.inPlace.surveyUnlogged()).data),
});

export const unloggedWarning = command({
  // Two agents that take each other for the primary must not pass the request back and forth.
  args: v.object({ isForwarded: flag }),
  result: v.nullable(v.string()),
  permission: "read",
  runsOn: "receiver",
  run: (context, { isForwarded }) => findUnloggedWarning(context, isForwarded),
});

/** Returns null if there is no primary, or it is known to have no unlogged data. */
export async function findUnloggedWarning(context: CommandContext, isForwarded = false): Promise<string | null> {
  const { clock, selfId, inPlace } = context;
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined) return null;
  if (primary.id === selfId) return unloggedLoss(primary.name, await ifMeasuredInTime(clock, inPlace.surveyUnlogged()));
  const unknown = unloggedLoss(primary.name, null);
  if (isForwarded) return unknown;
  const asked = context.askMember(primary, "unloggedWarning", { isForwarded: true }).then((warning) => ({ warning }));
  const answer = await ifMeasuredInTime(clock, asked);
  if (answer === null) return unknown;
  return answer.warning === null ? null : String(answer.warning);
}
