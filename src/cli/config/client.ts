/** Calls the agent's configuration commands. */
import type { ArgsOf, CommandName, ResultOf } from "../../agent/api/table.js";
import type { Versioned } from "../../agent/config/commands.js";
import type { AgentClient } from "../client/agent-client.js";
import { isUnknownCommand } from "../client/preflight.js";
import { CliError } from "../errors.js";

export async function callConfig<N extends CommandName>(
  agent: AgentClient,
  command: N,
  args?: ArgsOf<N>,
): Promise<ResultOf<N>> {
  try {
    return await agent.call(command, args);
  } catch (error) {
    if (!isUnknownCommand(error)) throw error;
    throw new CliError("old-member", `the agent at ${agent.where} is older than 0.3.0`, "Upgrade every node first.");
  }
}

export function fetchConfig(agent: AgentClient, version?: number): Promise<Versioned> {
  return callConfig(agent, "configGet", version === undefined ? {} : { version });
}
