/** Asks the agent whether a change of primary would empty unlogged tables. */
import type { AgentClient } from "../client/agent-client.js";
import { describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

/** Returns null if those tables are known to be empty. */
export function readUnloggedWarning(agent: AgentClient): Promise<string | null> {
  const unknown = (error: unknown) => `warning: could not check for rows in unlogged tables: ${describeError(error)}`;
  return agent.call("unloggedWarning").catch(unknown);
}

/** Prints any warning, and returns the words to append to the question about a switchover. */
export async function warnOfUnloggedData(agent: AgentClient, terminal: Terminal): Promise<string> {
  const warning = await readUnloggedWarning(agent);
  if (warning === null) return "";
  terminal.note(warning);
  return emptiesUnlogged;
}

export const emptiesUnlogged = ", which empties all unlogged tables";
