/** The `remove` command, which takes a node out of the cluster. */

import * as v from "valibot";
import { operationName } from "../../control/operations/progress.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { majorityOf, memberById, nodeName } from "../../control/state/queries.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import {
  accepted,
  type CommandContext,
  namedMember,
  primaryId,
  requireDispensable,
  requireNoOperation,
} from "../requests/context.js";
import { onlyNode } from "../requests/schemas.js";
import type { RunningFeatures } from "../running-features.js";
import { waitUntil } from "../runtime/clock.js";
import { cancelForReplacement, yieldingOperation } from "./replacement.js";

/** How long the command waits for the removal. After that, the removal continues in the background. */
const removalWaitMs = 10_000;

export const remove = command({
  args: onlyNode,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  async run(context, { node }, { features }: { readonly features?: Pick<RunningFeatures, "keepsCredentials"> }) {
    const member = namedMember(context, node);
    const yielding = context.isAlive(member.id) ? undefined : yieldingOperation(context);
    if (yielding === undefined) requireNoOperation(context);
    requireRemovable(context, member);
    if (yielding !== undefined) await cancelForReplacement(context, yielding, `the removal of node ${member.name}`);
    const message = await removeNode(context, member, features?.keepsCredentials() === true);
    return yielding === undefined ? message : `${operationName(yielding)} was canceled, and ${message}`;
  },
});

/** Returns a message saying that the node was removed, or what the removal is waiting for. */
async function removeNode(context: CommandContext, member: Member, keepsCredentials: boolean): Promise<string> {
  const { id } = member;
  accepted(context, await context.submit({ type: "removeMember", id, ...(keepsCredentials && { keepsCredentials }) }));
  const isRemoved = await waitUntil(context.clock, () => memberById(context.state(), id) === undefined, removalWaitMs);
  if (isRemoved) return `node ${member.name} was removed`;
  return `node ${member.name} will be removed as soon as the other standbys can acknowledge commits without it`;
}

/** Runs the checks that need no proposal, so that their errors can carry specific hints. */
function requireRemovable(context: CommandContext, member: Member): void {
  const state = context.state();
  if (member.kind === "data" && state.members.every(({ id, kind }) => id === member.id || kind !== "data")) {
    throw new CommandError(
      "last-data-node",
      `${member.name} is the last node that holds data`,
      "Add another data node first.",
    );
  }
  requireMajority(context, state, member);
  if (member.id === primaryId(state)) {
    throw new CommandError(
      "is-primary",
      `${member.name} is the primary`,
      "Switch over to another node first (pg_replica switchover), or use pg_replica remove --force to do both.",
    );
  }
  requireDispensable({ ...state, leaving: [...state.leaving, member.id] }, member);
}

/** Refuses unless a majority of the remaining voters is running, because they must commit the removal. */
function requireMajority({ voters, isAlive }: CommandContext, state: ControlState, member: Member): void {
  if (!voters().includes(member.id)) return;
  const rest = voters().filter((id) => id !== member.id);
  const dead = rest.filter((id) => !isAlive(id));
  if (rest.length - dead.length >= majorityOf(rest.length)) return;
  const who = dead.map((id) => nodeName(state, id)).join(", ");
  throw new CommandError(
    "no-majority",
    `removing ${member.name} would leave no majority: only ${rest.length - dead.length} of the remaining ${rest.length} voters are running (down: ${who})`,
    `Bring ${who} back first, or remove ${dead.length === 1 ? "that one" : "those"} instead.`,
  );
}
