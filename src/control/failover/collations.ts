/**
 * Which nodes sort text in another order than the indexes have. Only an operator may promote such a node.
 *
 * For example, the primary db1 has libc 2.36, and both standbys have been upgraded to 2.41. If db1 crashes, the election waits
 * for it to return. If no index uses a collation of libc, the standbys say so, and either is promoted.
 */

import type { NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { type Applied, accept, type CommandOf, refuseToken } from "../state/outcome.js";
import { isElectable, whyNotElectable } from "../state/queries.js";
import { type CollationVersions, describeDifference, differingLibraries } from "../values/collations.js";
import { tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";

type Input = Pick<LeaderInput, "state" | "gossip"> & Partial<Pick<LeaderInput, "reports">>;

export function recordCollations(state: ControlState, command: CommandOf<"recordCollations">): Applied {
  const { type, token, collations } = command;
  return tokensEqual(state.current, token) ? accept({ ...state, collations }) : refuseToken(state, type, token);
}

/** The versions under which the indexes were last written. Before protocol 7, only the last primary's gossip has them. */
export function indexCollations({ state, gossip }: Input): CollationVersions {
  if (state.standby !== undefined) return {};
  return state.collations ?? gossip.get(state.lastGranted?.holder ?? 0)?.gossip.collations ?? {};
}

/** Says how the node sorts differently, or returns null. The text follows its name. */
export function collationDifference(input: Input, id: NodeId): string | null {
  const { collations, unusedLibraries = [] } = input.gossip.get(id)?.gossip ?? {};
  // The report of a server that has just started can arrive before its gossip.
  const report = input.reports?.get(id);
  const own = (report?.kind === "position" ? report.collations : undefined) ?? collations ?? {};
  const indexed = indexCollations(input);
  const libraries = differingLibraries(own, indexed).filter((library) => !unusedLibraries.includes(library));
  return libraries.length === 0 ? null : describeDifference(own, indexed, libraries);
}

export function sortsDifferently(input: Input, id: NodeId): boolean {
  return collationDifference(input, id) !== null;
}

/** Whether the member can be promoted without an operator's decision. */
export function mayTakeOver(input: Input, member: Member | undefined): member is Member {
  return isElectable(member) && !sortsDifferently(input, member.id);
}

/** Says why each of these members may not take over, and how an operator can promote one that sorts differently. */
export function describeObstacles(input: Input, members: readonly Member[]): string {
  const obstacles = members.map(
    (member) => `${member.name} ${whyNotElectable(member) ?? collationDifference(input, member.id)}`,
  );
  return obstacles.join(", ") + howToAcceptOrder(input, members);
}

/** The way out of a wait for a node that sorts text as the indexes do. Empty unless one of `members` sorts differently. */
export function howToAcceptOrder(input: Input, members: readonly Member[]): string {
  const member = members.find((one) => isElectable(one) && sortsDifferently(input, one.id));
  if (member === undefined) return "";
  return `. To go on although indexes on text may then be wrong, run "pg_replica failover --candidate ${member.name}", and rebuild them`;
}
