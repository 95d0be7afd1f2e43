/** Checks the `source` argument of "reinit" before the server is stopped. */
import { cloneSourceHint, whyNotCloneSource } from "../../control/failover/lineage/clone-source.js";
import { CommandError } from "../errors.js";
import type { CommandContext } from "./context.js";

const noCommandSql = "SELECT 1 WHERE coalesce(current_setting('pg_replica.clone_command', true), '') = ''";

export async function requireCloneSource(context: CommandContext, node: string, source: string): Promise<void> {
  const why = whyNotCloneSource(context.view(), node, source);
  if (why !== null) throw new CommandError("not-copyable", why, cloneSourceHint);
  // A damaged server cannot answer. `prepare` then finds out.
  if (source !== "command" || (await context.inspect(noCommandSql).catch(() => [])).length === 0) return;
  const hint = "Set it and reload, or choose another source.";
  throw new CommandError("not-copyable", `pg_replica.clone_command is not set on node "${node}"`, hint);
}
