/** Turns automatic failover off and on. */
import * as v from "valibot";
import { command } from "../requests/command.js";
import { accepted, type CommandContext } from "../requests/context.js";
import { noArgs } from "../requests/schemas.js";

export const pause = command({
  args: noArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  run: (context) => setPaused(context, true),
});

export const resume = command({
  args: noArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  run: (context) => setPaused(context, false),
});

async function setPaused(context: CommandContext, paused: boolean): Promise<string> {
  accepted(context, await context.submit({ type: "pause", paused }));
  // The leader can answer before this node has applied the entry, and the caller's next command depends on it.
  await context.confirmState?.();
  return paused ? "automatic failover is paused" : "automatic failover is on";
}
