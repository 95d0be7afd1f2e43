/** Warns of the unlogged data that a switchover would discard. */
import * as v from "valibot";
import { memberById } from "../../control/state/queries.js";
import { command } from "../requests/command.js";
import { type CommandContext, primaryId } from "../requests/context.js";
import { noArgs } from "../requests/schemas.js";
import { withTimeout } from "../runtime/clock.js";

const timeoutMs = 2000;

/** Measures this node's server. */
export const unloggedBytes = command({
  args: noArgs,
  result: v.number(),
  permission: "read",
  runsOn: "receiver",
  run: measure,
});

export const unloggedWarning = command({
  args: noArgs,
  result: v.nullable(v.string()),
  permission: "read",
  runsOn: "receiver",
  run: findUnloggedWarning,
});

async function measure({ restartProbes }: CommandContext): Promise<number> {
  return restartProbes?.unloggedBytes() ?? 0;
}

/** Returns null if the primary has no such data or cannot tell in time. A warning must not hold up the switchover. */
export async function findUnloggedWarning(context: CommandContext): Promise<string | null> {
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined || !context.isAlive(primary.id)) return null;
  const measured = primary.id === context.selfId ? measure(context) : context.askMember(primary, "unloggedBytes", {});
  const bytes = await withTimeout(
    context.clock,
    timeoutMs,
    measured.catch(() => null),
  );
  if (typeof bytes !== "number" || bytes === 0) return null;
  const size = bytes < 10 * 2 ** 20 ? `${Math.ceil(bytes / 1024)} kB` : `${Math.round(bytes / 2 ** 20)} MB`;
  return `warning: unlogged tables on node "${primary.name}" hold ${size} of data, which is lost in a switchover`;
}
