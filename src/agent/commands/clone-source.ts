/** Checks the `source` argument of "reinit" before the server is stopped. */

import { hasRepository } from "../../control/features.js";
import { cloneSourceHint, describeCloneSource, whyNotCloneSource } from "../../control/server/clone-source.js";
import { CommandError } from "../errors.js";
import type { CommandContext } from "../requests/context.js";

const noCommandSql = "SELECT 1 WHERE coalesce(current_setting('pg_replica.clone_command', true), '') = ''";

export async function requireCloneSource(context: CommandContext, node: string, source: string): Promise<void> {
  const why = whyNotCloneSource(context.view(), node, source);
  if (why !== null) throw new CommandError("not-copyable", why, cloneSourceHint);
  const problem = await whyNoAnswer(context, node, source);
  if (problem !== null) {
    const message = `cannot copy from ${describeCloneSource(source, hasRepository(context.view()))}: ${problem}`;
    throw new CommandError("not-copyable", message, "Nothing was changed. Correct this, or choose another source.");
  }
  // A damaged server cannot answer. `prepare` then finds out.
  if (source !== "command" || (await context.inspect(noCommandSql).catch(() => [])).length === 0) return;
  const hint = "Set it and reload, or choose another source.";
  throw new CommandError("not-copyable", `pg_replica.clone_command is not set on node "${node}"`, hint);
}

/** The caller asks the primary, and a clone command cannot be tried without making the copy. */
async function whyNoAnswer(context: CommandContext, node: string, source: string): Promise<string | null> {
  const { members } = context.view();
  if (source === "primary" || source === "command") return null;
  if (source === "repository" && hasRepository(context.view())) return (await context.whyNoRepository?.()) ?? null;
  const isStreaming = (id: number) =>
    members.some((one) => one.id === id && one.role === "standby" && one.state === "streaming");
  const meant = context
    .state()
    .members.filter(({ id, name }) => name !== node && isStreaming(id) && ["standby", name].includes(source));
  const problems = await Promise.all(meant.map((member) => context.whyNotCopyable(member)));
  return problems.includes(null) ? null : (problems[0] ?? null);
}
