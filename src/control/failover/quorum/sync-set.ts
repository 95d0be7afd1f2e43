/**
 * The synchronous set under a quorum policy.
 *
 * `ANY k (...)` cannot name sites, but it reaches a second site if it lists fewer than k standbys of the primary's own. The
 * election rule needs no change: with L < k local and R remote standbys it reads 1 + L + R - k <= R positions, which the
 * other sites can supply by themselves.
 *
 * For example, db1 and db2 are in one site and db3 is in another. With k = 1 and db1 as the primary, the list is
 * `ANY 1 (db3)`. If it included db2, a commit could be acknowledged without leaving the site.
 */
import type { NodeId } from "../../../raft/types.js";
import { acksFor, canSync, hasSet } from "../../durability/rules.js";
import type { ControlState } from "../../state/control-state.js";
import type { SyncSet } from "../../state/durability.js";
import type { Member } from "../../state/member.js";
import { inOtherSites, type QuorumPolicy } from "../../state/policy.js";
import { currentHolder, memberById, whyNotElectable } from "../../state/queries.js";
import type { LeaderInput } from "../decisions.js";
import { hasReportedPosition, heardWithin } from "../presence.js";
import { keepsSecondCopy } from "./second-copy.js";

export function quorumPolicy(state: ControlState): QuorumPolicy | undefined {
  return asRules(state.config?.document.quorum);
}

/** `strict=off` by itself is no rule. It only gives up the default of `second-copy.ts`. */
export function asRules(policy: QuorumPolicy | undefined): QuorumPolicy | undefined {
  return Object.values(policy ?? {}).some((value) => value !== false) ? policy : undefined;
}

/** The operator's rules, together with the default of `second-copy.ts`. */
export function bindingPolicy(state: ControlState): QuorumPolicy | undefined {
  const policy = quorumPolicy(state);
  return keepsSecondCopy(state) ? { ...policy, strict: true } : policy;
}

/** Returns the strongest set that the available standbys allow, or null if the policy forbids it. */
export function strongestSet(
  policy: QuorumPolicy,
  primary: Pick<Member, "id" | "tags">,
  available: ReadonlyArray<Pick<Member, "id" | "tags">>,
  voters: readonly NodeId[],
): SyncSet | null {
  const automatic = policy.second_site === undefined ? acksFor(voters, ids([primary, ...available])) : 1;
  const acks = Math.min(policy.acks ?? automatic, available.length);
  const remote = available.filter((member) => inOtherSites(member, primary));
  if (policy.second_site !== undefined && remote.length > 0) {
    const local = available.filter((member) => !remote.includes(member)).slice(0, acks - 1);
    return { members: ids([primary, ...remote, ...local]), acks };
  }
  if (policy.second_site === "required" || (policy.strict === true && acks === 0)) return null;
  return { members: ids([primary, ...available]), acks };
}

/**
 * The last resort for a rule that makes commits wait: a set of the standbys that could satisfy it but for their tags.
 * Returns null if there is no such standby.
 */
export function setDespiteTags(state: ControlState, policy: QuorumPolicy, primary: Member): SyncSet | null {
  const satisfies = (member: Member) => policy.second_site !== "required" || inOtherSites(member, primary);
  const standbys = state.members.filter(
    (member) => member !== primary && member.kind === "data" && satisfies(member) && !state.leaving.includes(member.id),
  );
  return standbys.length === 0 ? null : { members: ids([primary, ...standbys]), acks: 1 };
}

/** True for a standby, tagged or in maintenance, that confirms commits under `strict` while no eligible one can. */
export function mayStandIn(
  policy: QuorumPolicy | undefined,
  member: Pick<Member, "kind" | "tags" | "maintenance"> | undefined,
): boolean {
  if (policy?.strict !== true || policy.second_site === "required" || member?.kind !== "data") return false;
  const { delayed, replicatefrom, nosync } = member.tags;
  return !delayed && replicatefrom === undefined && (nosync || whyNotElectable(member) !== null);
}

/** True if no commit under `set` can break the policy. A removed member confirms nothing, so it does no harm. */
export function keepsPolicy(
  state: ControlState,
  policy: QuorumPolicy,
  primary: Member,
  { members, acks }: SyncSet,
): boolean {
  if (policy.second_site !== "required") return acks > 0 || policy.strict !== true;
  const isLocal = (member: Member) => member !== primary && !inOtherSites(member, primary);
  return state.members.filter((member) => members.includes(member.id) && isLocal(member)).length < acks;
}

/**
 * True for a standby that the second-site rule may have left out of the set. Its position does not count towards an
 * election, but it can win one if it is not behind the positions that do.
 */
export function isReserve(state: ControlState, member: Member): boolean {
  const { durability } = state;
  if (!hasSet(durability) || quorumPolicy(state)?.second_site === undefined) return false;
  return canSync(member) && !durability.members.includes(member.id);
}

/**
 * Returns the set to commit together with the promotion of `chosen`, or undefined to keep the present one. Under a
 * second-site rule, the set depends on the primary's site. Otherwise it changes only to take in a winner from outside.
 */
export function setForPromotion(input: LeaderInput, chosen: Member): SyncSet | undefined {
  const { state } = input;
  const policy = quorumPolicy(state);
  if (!hasSet(state.durability) || policy?.second_site === undefined) return withWinner(state, chosen);
  const isAlive = ({ id }: Member) => hasReportedPosition(input, id) || heardWithin(input, id, state.leaseMs / 2);
  const standbys = state.members.filter((member) => member !== chosen && canSync(member));
  const set = strongestSet(policy, chosen, standbys.filter(isAlive), input.raft.voters);
  if (set !== null && set.acks > 0) return set;
  // Too few standbys are alive, so choose a set that waits for the absent ones. Only a primary that renews its lease
  // may fall back to one copy.
  const mayConfirm = (id: NodeId) => {
    const member = memberById(state, id);
    return policy.second_site !== "required" || member === undefined || inOtherSites(member, chosen);
  };
  const others = [...state.durability.members, ...ids(standbys)].filter(mayConfirm);
  const members = [...new Set([chosen.id, ...others])].sort((a, b) => a - b);
  return members.length > 1 ? { members, acks: 1 } : undefined;
}

/** A node that an operator has forced enters the set with its promotion, which suspends the guarantee. */
function withWinner({ durability, phase }: ControlState, { id }: Member): SyncSet | undefined {
  const { members, acks } = durability;
  const isForced = phase.kind === "recruit" && phase.allowDataLoss;
  if (!hasSet(durability) || members.includes(id) || isForced) return undefined;
  return { members: acks === 0 ? [id] : [...members, id].sort((a, b) => a - b), acks };
}

/** Returns the rule that keeps this standby in the set because no other member could replace it, or null. */
export function ruleThatNeeds(state: ControlState, id: NodeId): string | null {
  const policy = bindingPolicy(state);
  const primary = memberById(state, currentHolder(state) ?? 0);
  if (policy === undefined || primary === undefined || !state.durability.members.includes(id)) return null;
  const rest = state.members.filter(
    (member) => member !== primary && member.id !== id && canSync(member) && !state.leaving.includes(member.id),
  );
  if (strongestSet(policy, primary, rest, []) !== null) return null;
  return policy.second_site === "required" ? "quorum.second_site" : "quorum.strict";
}

function ids(members: ReadonlyArray<Pick<Member, "id">>): NodeId[] {
  return members.map(({ id }) => id).sort((a, b) => a - b);
}
