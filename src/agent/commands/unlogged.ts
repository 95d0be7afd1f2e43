/** Warns of the unlogged data that a switchover would discard. */
import { memberById } from "../../control/membership/members.js";
import { withTimeout } from "../runtime/clock.js";
import { type CommandContext, primaryId } from "./context.js";

const timeoutMs = 2000;

/** The "unloggedBytes" command, which measures this node's server. */
export async function unloggedBytes({ restartProbes }: CommandContext): Promise<number> {
  return restartProbes?.unloggedBytes() ?? 0;
}

/** Returns null if the primary has no such data or cannot tell in time. A warning must not hold up the switchover. */
export async function unloggedWarning(context: CommandContext): Promise<string | null> {
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined || !context.isAlive(primary.id)) return null;
  const measured =
    primary.id === context.selfId ? unloggedBytes(context) : context.askMember(primary, "unloggedBytes", {});
  const bytes = await withTimeout(
    context.clock,
    timeoutMs,
    measured.catch(() => null),
  );
  if (typeof bytes !== "number" || bytes === 0) return null;
  const size = bytes < 10 * 2 ** 20 ? `${Math.ceil(bytes / 1024)} kB` : `${Math.round(bytes / 2 ** 20)} MB`;
  return `warning: unlogged tables on node "${primary.name}" hold ${size} of data, which is lost in a switchover`;
}
