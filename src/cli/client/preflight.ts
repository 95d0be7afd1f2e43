/** Asks the agent whether it would refuse a planned operation, without starting it. */
import type { ArgsOf, CommandName } from "../../agent/api/table.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { AgentClient } from "./agent-client.js";

/** The restart of a node, or a switchover to `target`. */
type Operation = { readonly restart: string } | { readonly target: string | null };

/** @throws CliError with the agent's refusal */
export function preflight(agent: AgentClient, operation: Operation, terminal: Terminal): Promise<void> {
  return check(agent, agent.call("preflight", operation), terminal);
}

/** Has the agent run every check of a command without carrying it out. @throws CliError with the agent's refusal */
export function dryRun<N extends CommandName>(
  agent: AgentClient,
  command: N,
  args: ArgsOf<N>,
  terminal: Terminal,
): Promise<void> {
  return check(agent, agent.call("dryRun", { ...args, command }), terminal);
}

async function check(agent: AgentClient, answer: Promise<unknown>, terminal: Terminal): Promise<void> {
  try {
    await answer;
  } catch (error) {
    if (!isUnknownCommand(error)) throw error;
    terminal.note(`readiness was not checked: the agent at ${agent.where} is older than 0.3.0`);
  }
}

export function isUnknownCommand(error: unknown): boolean {
  return error instanceof CliError && error.code === "unknown-command";
}
