/** The only way to a command's handler: looks the command up, authorizes the caller, and executes it. */

import type { Invitable } from "../commands/join.js";
import { CommandError } from "../errors.js";
import { featureWithCommand } from "../features.js";
import { waitForStartup } from "../peers/startup-wait.js";
import { type Caller, requirePermission } from "../requests/access.js";
import { type AnyCommand, type ArgsSchema, type EarlyCommand, execute, parseArgs } from "../requests/command.js";
import type { Args, CommandContext } from "../requests/context.js";
import { RunningCommands } from "./running-commands.js";
import { type CommandNode, commands } from "./table.js";

export interface CommandTarget {
  readonly node: CommandNode;
  readonly context: () => CommandContext;
}

export interface Receiver extends Invitable {
  /** Null until the node has joined its cluster. */
  readonly commandTarget: CommandTarget | null;
}

type Entry = AnyCommand<CommandNode> | EarlyCommand<ArgsSchema, unknown, Invitable>;

const entries: ReadonlyMap<string, Entry> = new Map(Object.entries<Entry>(commands));
/** By agent, because the simulator runs several in one process. */
const runningCommands = new WeakMap<Receiver, RunningCommands>();

/** @throws CommandError with an SQLSTATE and a hint */
export async function dispatch(agent: Receiver, caller: Caller, name: string, input: Args): Promise<unknown> {
  const feature = featureWithCommand(name);
  const entry: Entry | undefined = feature === undefined ? entries.get(name) : (await feature.load()).commands[name];
  if (entry === undefined) {
    requireJoined(agent);
    throw new CommandError("unknown-command", `unknown command "${name.slice(0, 60)}"`, "", "22023");
  }
  entry.restrict?.(caller, input);
  requirePermission(caller, name, entry.needsAdmin?.(input) ? "admin" : entry.permission);
  const running = runningCommands.getOrInsertComputed(agent, () => new RunningCommands());
  return running.run(caller.kind, name, entry.isLongPoll === true, async () => {
    if (entry.runsOn === "anyAgent") return entry.run(agent, parseArgs(entry, input));
    const { node, context } = requireJoined(agent);
    if (entry.permission === "operate" || entry.permission === "admin") await waitForStartup(node);
    if (feature !== undefined) return node.features.execute(name, input, context());
    return execute(name, entry, input, context(), node);
  });
}

function requireJoined({ commandTarget }: Receiver): CommandTarget {
  if (commandTarget !== null) return commandTarget;
  const hint = "The server log shows what the node is waiting for.";
  throw new CommandError("starting", "this node has not joined its cluster yet", hint);
}
