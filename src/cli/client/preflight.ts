/** Asks the agent whether it would refuse a planned operation, without starting it. */
import type { ArgsOf, CommandName } from "../../agent/api/table.js";
import type { AgentClient } from "./agent-client.js";

/** Has the agent run every check of a command without carrying it out. @throws CliError with the agent's refusal */
export async function dryRun<N extends CommandName>(agent: AgentClient, command: N, args: ArgsOf<N>): Promise<void> {
  await agent.call("dryRun", { ...args, command });
}
