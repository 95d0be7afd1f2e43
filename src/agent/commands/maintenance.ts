/** Starts and ends a node's maintenance. */

import * as v from "valibot";
import { maintenanceRisks } from "../../control/diagnosis/commit-risks.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, type CommandContext, namedMember, primaryId, requireDispensable } from "../requests/context.js";
import { flag, nodeArg } from "../requests/schemas.js";
import { waitUntil } from "../runtime/clock.js";

/** How long the answer waits for the node to leave the synchronous set. */
const leaveSetTimeoutMs = 10_000;

const maintenanceArgs = v.object({ node: nodeArg, on: flag });

export const maintenance = command({
  args: maintenanceArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  run: setMaintenance,
});

async function setMaintenance(context: CommandContext, args: v.InferOutput<typeof maintenanceArgs>): Promise<string> {
  const on = args.on !== false;
  const member = namedMember(context, args.node);
  const { name, id } = member;
  if (on) {
    refusePrimary(context.state(), member);
    requireDispensable(context.state(), member);
  }
  accepted(context, await context.submit({ type: "maintenance", id, on }));
  if (!on) return `${name} is back in service`;
  const isFree = await waitUntil(context.clock, () => !isWaitedFor(context.state(), member), leaveSetTimeoutMs);
  const effect = isFree ? `${name} is in maintenance and may be stopped.` : stillNeeded(name);
  return [effect, ...maintenanceRisks(context.view(), name)].join(" ");
}

function refusePrimary(state: ControlState, { id, name }: Member): void {
  if (primaryId(state) !== id) return;
  throw new CommandError(
    "is-primary",
    `${name} is the primary`,
    "Switch over to another node first: pg_replica switchover.",
  );
}

/** In quorum mode, commits may wait for the node until it has left the synchronous set. */
function isWaitedFor({ durability }: ControlState, { id }: Member): boolean {
  return durability.members.includes(id);
}

function stillNeeded(name: string): string {
  return `${name} is in maintenance, but commits still wait for it: leave it running until pg_replica list shows it as Replica.`;
}
