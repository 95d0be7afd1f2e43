/** Finds the unlogged data that a switchover would discard, and refuses one that nobody has agreed to. */
import * as v from "valibot";
import { protocolOf } from "../../control/consensus/protocol.js";
import { memberById } from "../../control/state/queries.js";
import { CommandError } from "../errors.js";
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
  run: async (context, { isForwarded }) => (await findUnloggedData(context, isForwarded))?.warning ?? null,
});

/**
 * Returns the fields with which a switchover's entry makes the primary look for rows itself, until it stops.
 * @param isAgreed true if the caller accepts that unlogged tables are emptied
 * @throws CommandError if they have rows now
 */
export async function protectUnloggedRows(
  context: CommandContext,
  isAgreed: boolean,
): Promise<{ readonly keepsUnloggedRows?: true }> {
  if (isAgreed) return {};
  const found = await findUnloggedData(context);
  const canRecord = protocolOf(context.state()) >= 7;
  // The primary's own search has no time limit, so a large database is no reason to refuse.
  if (found === null || (canRecord && !found.isMeasured)) return canRecord ? { keepsUnloggedRows: true } : {};
  const hint =
    'To accept that, run "pg_replica switchover", or set discard_unlogged in the request to /switchover or in pg_replica.switchover(target, drain_timeout, force, discard_unlogged).';
  throw new CommandError("not-ready", found.warning.replace(/^warning: /, ""), hint);
}

interface UnloggedData {
  readonly warning: string;
  /** False if there may be none. */
  readonly isMeasured: boolean;
}

/** Returns null if there is no primary, or it is known to have no unlogged data. */
export async function findUnloggedData(context: CommandContext, isForwarded = false): Promise<UnloggedData | null> {
  const { clock, selfId, inPlace } = context;
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined) return null;
  const unknown = unloggedLoss(primary.name, null);
  // Agents pass on only the text.
  const dataOf = (warning: unknown) =>
    warning === null ? null : { warning: String(warning), isMeasured: warning !== unknown };
  if (primary.id === selfId)
    return dataOf(unloggedLoss(primary.name, await ifMeasuredInTime(clock, inPlace.surveyUnlogged())));
  if (isForwarded) return dataOf(unknown);
  const asked = context.askMember(primary, "unloggedWarning", { isForwarded: true }).then((warning) => ({ warning }));
  return dataOf(((await ifMeasuredInTime(clock, asked)) ?? { warning: unknown }).warning);
}
