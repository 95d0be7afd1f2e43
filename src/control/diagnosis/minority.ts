/** What a node without a majority knows about writes. The members that it does not hear may be running. */

import { majorityOf } from "../state/queries.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { hasVote, healthyPrimary, whyNoQuorum } from "../view/progress.js";
import { isAgentAlive } from "./outlook.js";

/** Returns whole sentences. For a view without `quorum` of a cluster that is meant to have a primary. */
export function describeWritesInMinority(view: NodeView): string {
  const cause = `${view.self.name} ${whyNoQuorum(view)}`;
  const primary = healthyPrimary(view);
  if (primary !== undefined)
    return `Writes may be about to stop: ${cause}. At its last report, ${primary.name} still accepted them.`;
  const silent = view.members.filter((member) => !isAgentAlive(member, view));
  const unknown = silent.filter(hasData);
  if (unknown.length === 0 || !mayHaveMajority(silent, view)) return `No node accepts writes: ${cause}.`;
  const known = view.members.filter((member) => hasData(member) && !silent.includes(member));
  const here = known.length === 0 ? "Writes may have stopped" : `Writes are refused on ${namesOf(known, " and ")}`;
  return `${here}: ${cause}. They continue only if ${namesOf(unknown, " or ")} is the primary of a majority elsewhere.`;
}

/** A member that this node hears can still support a primary among the silent ones, if it hears any of them. */
function mayHaveMajority(silent: readonly MemberView[], { members, self }: NodeView): boolean {
  const voters = members.filter(hasVote);
  const maySupport = (voter: MemberView) =>
    silent.includes(voter) || (voter.id !== self.id && silent.some(({ id }) => !voter.unheard?.includes(id)));
  // A node that has been cut off may not know the voters at all.
  return voters.length === 0 || voters.filter(maySupport).length >= majorityOf(voters.length);
}

function hasData({ role }: MemberView): boolean {
  return role !== "witness";
}

function namesOf(members: readonly MemberView[], separator: string): string {
  return members.map(({ name }) => name).join(separator);
}
