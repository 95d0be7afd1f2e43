/**
 * Runs a command's real handler up to its first effect, so that a dry run cannot skip a check. This is a command of its
 * own because an older agent would ignore a dry-run argument and carry out the operation.
 */
import { applyCommand } from "../../control/consensus/state.js";
import type { CommandBody, Outcome } from "../../control/types.js";
import { CommandError } from "../errors.js";
import type { Args, CommandContext } from "./context.js";

/** These commands have no effects other than the ones that `dryRun` intercepts. Check that before adding one. */
const supported = ["failover", "pause", "resume", "maintenance", "remove", "reinit", "schedule", "unschedule"];

class ChecksPassed extends Error {}

function stop(): never {
  throw new ChecksPassed();
}

type Handler = (context: CommandContext, command: string, args: Args) => Promise<unknown>;

/** @throws CommandError with the error that the command itself would give */
export async function dryRun(context: CommandContext, { command, ...args }: Args, handle: Handler): Promise<null> {
  if (typeof command !== "string" || !supported.includes(command)) {
    throw new CommandError("unknown-command", "this command has no dry run", "", "22023");
  }
  const withoutEffects: CommandContext = {
    ...context,
    submit: async (body) => {
      const outcome = predictOutcome(context, body);
      return outcome.ok ? stop() : outcome;
    },
    restartServer: stop,
    reloadServer: stop,
    rebuildServer: stop,
    askMember: (member, name, forwarded) =>
      name === command
        ? context.askMember(member, "dryRun", { ...forwarded, command })
        : context.askMember(member, name, forwarded),
  };
  try {
    await handle(withoutEffects, command, args);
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
