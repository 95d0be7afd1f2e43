/** The drain options of the commands that can start a switchover. */
import type { Command } from "commander";
import type { DrainOptions } from "../../control/state/planned.js";
import type { AgentClient, TargetOptions } from "../client/agent-client.js";
import { agentOf } from "./options.js";
import { seconds } from "./values.js";

export interface DrainFlags {
  readonly drainTimeout?: number;
  readonly force?: boolean;
}

export function withDrain(command: Command): Command {
  return command
    .option(
      "--drain-timeout <seconds>",
      "how long the primary waits for running transactions (default: pg_replica.drain_timeout)",
      seconds(0, 3600),
    )
    .option(
      "--force",
      "continue despite a drain timeout, a failed pre_switchover or proxy check, or another collation version",
    );
}

export function drainOf({ drainTimeout, force }: DrainFlags): DrainOptions | undefined {
  if (drainTimeout === undefined && force === undefined) return undefined;
  return { timeoutMs: drainTimeout === undefined ? null : Math.ceil(drainTimeout * 1000), force: force === true };
}

/** Returns a client that adds the drain options to every command that takes them. */
export async function drainingAgentOf(flags: TargetOptions & DrainFlags): Promise<AgentClient> {
  const agent = await agentOf(flags);
  if (flags.drainTimeout === undefined && flags.force === undefined) return agent;
  const drain = { drain_timeout: flags.drainTimeout ?? null, force: flags.force === true };
  const { commandNamed } = await import("../../agent/api/table.js");
  return {
    ...agent,
    call: async (command, args) =>
      agent.call(
        command,
        "force" in (await commandNamed(command)).args.entries ? ({ ...args, ...drain } as typeof args) : args,
      ),
  };
}
