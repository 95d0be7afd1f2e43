/** Finds out what a planned operation would do, without starting it. */

import type { ArgsOf, CommandName } from "../../agent/api/table.js";
import { commitWarning, type PlannedChange } from "../../control/diagnosis/commit-risks.js";
import type { NodeView } from "../../control/view/node-view.js";
import type { Terminal } from "../output/terminal.js";
import type { AgentClient } from "./agent-client.js";

/** Has the agent run every check of a command without carrying it out. @throws CliError with the agent's refusal */
export async function dryRun<N extends CommandName>(agent: AgentClient, command: N, args: ArgsOf<N>): Promise<void> {
  await agent.call("dryRun", { ...args, command });
}

/** Says if commits would stop or have a single copy. The changes are made one after another. */
export function warnOfCommits(view: NodeView, terminal: Terminal, ...changes: readonly PlannedChange[]): void {
  for (const warning of new Set(changes.map((change) => commitWarning(view, change))))
    if (warning !== null) terminal.note(`warning: ${warning}`);
}
