/** Shows the agent's warning about unlogged tables before a switchover is confirmed. */
import type { AgentClient } from "../client/agent-client.js";
import type { Terminal } from "../output/terminal.js";

export async function warnOfUnloggedData(agent: AgentClient, terminal: Terminal): Promise<void> {
  // The switchover itself reports a failure.
  const warning = await agent.call("unloggedWarning").catch(() => null);
  if (typeof warning === "string") terminal.note(warning);
}
