/** Asks the agent whether it would refuse a planned operation, without starting it. */
import type { AgentClient } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

/** The restart of a node, or a switchover to `target`. */
type Operation = { readonly restart: string } | { readonly target: string | null };

/** @throws CliError with the agent's refusal */
export async function preflight(agent: AgentClient, operation: Operation, terminal: Terminal): Promise<void> {
  try {
    await agent.call("preflight", operation);
  } catch (error) {
    if (!isUnknownCommand(error)) throw error;
    terminal.note(`readiness was not checked: the agent at ${agent.where} is older than 0.3.0`);
  }
}

export function isUnknownCommand(error: unknown): boolean {
  return error instanceof CliError && error.code === "unknown-command";
}
