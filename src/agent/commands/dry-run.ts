/** Runs a command's real handler up to its first effect, so that a dry run cannot skip a check. */
import * as v from "valibot";
import { applyCommand } from "../../control/consensus/state.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import { CommandError } from "../errors.js";
import { type AnyCommand, command, execute } from "../requests/command.js";
import type { Args, CommandContext } from "../requests/context.js";
import { checkedByHandler, noResult } from "../requests/schemas.js";
import { drainArgs } from "./switchover.js";

class ChecksPassed extends Error {}

function stop(): never {
  throw new ChecksPassed();
}

/** Returns the `dryRun` command for those of `commands` that have one. Its other arguments are that command's. */
export function dryRunOf<Node>(commands: Readonly<Record<string, AnyCommand<Node>>>) {
  return command({
    args: v.looseObject({ command: checkedByHandler<string>(), ...drainArgs }),
    result: noResult,
    permission: "operate",
    runsOn: "receiver",
    run(context, { command: name, ...args }, node: Node) {
      if (typeof name !== "string" || !commands[name]?.hasDryRun) {
        throw new CommandError("unknown-command", "this command has no dry run", "", "22023");
      }
      return dryRun(name, commands[name], args, context, node);
    },
  });
}

/** @throws CommandError with the error that the command itself would give */
async function dryRun<Node>(
  name: string,
  entry: AnyCommand<Node>,
  args: Args,
  context: CommandContext,
  node: Node,
): Promise<null> {
  const withoutEffects: CommandContext = {
    ...context,
    submit: async (body) => {
      const outcome = predictOutcome(context, body);
      return outcome.ok ? stop() : outcome;
    },
    restartServer: stop,
    reloadServer: stop,
    recloneServer: stop,
    acceptDamage: stop,
    askMember: (member, asked, forwarded) =>
      asked === name
        ? context.askMember(member, "dryRun", { ...forwarded, command: name })
        : context.askMember(member, asked, forwarded),
  };
  try {
    await execute(name, entry, args, withoutEffects, node);
  } catch (error) {
    if (!(error instanceof ChecksPassed)) throw error;
  }
  return null;
}

/** Applies a command to the current state and discards the resulting state. */
export function predictOutcome(context: CommandContext, body: CommandBody): Outcome {
  const { quorum, self } = context.view();
  if (!quorum) return { ok: false, code: "no-leader", message: "no Raft leader is known to this node" };
  const command = { ...body, atMs: context.clock.wallMs(), by: self.name };
  const afterEveryEntry = { term: self.term, index: Number.MAX_SAFE_INTEGER };
  return context.refusalOf?.(command) ?? applyCommand(context.state(), command, afterEveryEntry).outcome;
}
