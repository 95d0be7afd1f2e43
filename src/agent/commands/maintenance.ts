/** Taking one node out for a while, as SQL, the command line and guests ask for it. */

import { maintenanceRisks } from "../../control/index.js";
import type { ControlState, Member } from "../../control/types.js";
import { CommandError } from "../errors.js";
import { waitUntil } from "../runtime/clock.js";
import { type Args, accepted, type CommandContext, namedMember, primaryId } from "./context.js";

/** How long the answer waits until no commit needs the node any more. */
const letGoMs = 10_000;

export async function setMaintenance(context: CommandContext, args: Args): Promise<string> {
  const on = args.on !== false;
  const member = namedMember(context, args.node);
  const { name, id } = member;
  if (on) refusePrimary(context.state(), member);
  accepted(context, await context.submit({ type: "maintenance", id, on }));
  if (!on) return `${name} is in service again`;
  const isFree = await waitUntil(context.clock, () => !isWaitedFor(context.state(), member), letGoMs);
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

/** Quorum mode: until its set was changed, commits may wait for this node's word. */
function isWaitedFor({ durability }: ControlState, { id }: Member): boolean {
  return durability.members.includes(id);
}

function stillNeeded(name: string): string {
  return `${name} is in maintenance, but commits still wait for it: leave it running until pg_replica list shows it as Replica.`;
}
