/** Calls the agent's configuration commands. */
import type { ConfigDocument } from "../../control/config/document.js";
import type { AgentClient } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { isUnknownCommand } from "../manage/preflight.js";

export interface Versioned {
  readonly version: number;
  readonly document: ConfigDocument;
}

export async function callConfig<T>(
  agent: AgentClient,
  command: string,
  args: Record<string, unknown> = {},
): Promise<T> {
  try {
    return (await agent.call(command, args)) as T;
  } catch (error) {
    if (!isUnknownCommand(error)) throw error;
    throw new CliError("old-member", `the agent at ${agent.where} is older than 0.3.0`, "Upgrade every node first.");
  }
}

export function fetchConfig(agent: AgentClient, version?: number): Promise<Versioned> {
  return callConfig(agent, "configGet", version === undefined ? {} : { version });
}
