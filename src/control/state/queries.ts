/** Shared queries about members and promotions. */

import type { NodeId, Status } from "../../raft/types.js";
import type { Token } from "../values/token.js";
import { compareTokens, formatToken, tokensEqual } from "../values/token.js";
import type { ControlState } from "./control-state.js";
import type { Member } from "./member.js";
import type { RestartPermit } from "./planned.js";
import type { Promotion, Recruit } from "./promotion.js";
import type { Tags } from "./tags.js";

/** How many promotions the state remembers. */
export const promotionsKept = 64;

export function memberById(state: ControlState, id: number): Member | undefined {
  return state.members.find((member) => member.id === id);
}

/** Returns the member's name, or "node 7" for an ID that is no longer a member. */
export function nodeName(state: ControlState, id: number): string {
  return memberById(state, id)?.name ?? `node ${id}`;
}

export function promotionOf(state: ControlState, token: Token | null): Promotion | undefined {
  if (token === null) return undefined;
  return state.promotions.find((promotion) => tokensEqual(promotion.token, token));
}

/**
 * Whether the promoted node has written its marker, so that its timeline switch point is known and it can be followed.
 */
export function isMarked(state: ControlState): boolean {
  return (promotionOf(state, state.current)?.forkLsn ?? null) !== null;
}

/** Returns the newest promotion up to `token` whose switch point is in the log, which a standby needs in order to follow. */
export function lastFollowable(state: ControlState, token: Token): Token | null {
  const until = state.promotions.filter((promotion) => compareTokens(promotion.token, token) <= 0);
  return until.findLast(({ forkLsn }) => forkLsn !== null)?.token ?? null;
}

/** The node that is, or is about to be, the primary under the current token; null while empty or recruiting. */
export function currentHolder(state: ControlState): number | null {
  if (state.phase.kind === "promoted" || state.phase.kind === "granted") return state.phase.holder;
  if (state.phase.kind !== "steady") return null;
  return promotionOf(state, state.current)?.holder ?? null;
}

/** Relies on member IDs never being reused. */
export function isFormerMember(state: ControlState, id: number): boolean {
  return id < state.nextNodeId && memberById(state, id) === undefined;
}

/** True for a data node that is neither tagged nofailover nor in maintenance. */
export function isElectable(member: Member | undefined): member is Member {
  return member !== undefined && member.kind === "data" && !member.tags.nofailover && member.maintenance === undefined;
}

/**
 * Returns the tags that a node publishes, including the implied ones. The rule cannot be part of `isElectable`,
 * which runs when commands are applied and must give the same answer in every release.
 */
export function effectiveTags<T extends Omit<Tags, "noloadbalance">>(tags: T): T {
  const nofailover = tags.nofailover || tags.failoverPriority === 0 || tags.novote === true;
  return { ...tags, nofailover, nosync: tags.nosync || tags.replicatefrom !== undefined };
}

/** Returns the cause that makes `isElectable` false, as a phrase to follow the node's name, or null. */
export function whyNotElectable(member: Pick<Member, "kind" | "tags" | "maintenance"> | undefined): string | null {
  if (member === undefined) return "is not a member of the cluster";
  if (member.kind !== "data") return "is a witness";
  if (member.tags.novote) return "is tagged novote";
  if (member.tags.delayed) return "is a delayed standby (recovery_min_apply_delay)";
  if (member.tags.nofailover)
    return `is tagged ${member.tags.failoverPriority === 0 ? "failover_priority=0" : "nofailover"}`;
  return member.maintenance === undefined ? null : "is in maintenance";
}

/** Lists members that are not electable, each with its cause. */
export function describeUnelectable(members: readonly Member[]): string {
  return members.map((member) => `${member.name} ${whyNotElectable(member)}`).join(", ");
}

/** Returns the promotions since the last one that opened, oldest first. */
export function unopenedPromotions({ promotions }: ControlState): readonly Promotion[] {
  return promotions.slice(promotions.findLastIndex(({ hasOpened }) => hasOpened === true) + 1);
}

/** Orders members with equal positions, the preferred one first. */
export function byPreference(state: ControlState, a: Member, b: Member): number {
  return comparePreference(state, a, b) || a.id - b.id;
}

/** Negative if the operator prefers `a`, first by site and then by priority. */
export function comparePreference(state: ControlState, a: Member, b: Member): number {
  const bySite = Number(isInPreferredSite(state, b)) - Number(isInPreferredSite(state, a));
  return bySite || b.tags.failoverPriority - a.tags.failoverPriority;
}

export function isInPreferredSite({ config }: ControlState, { tags }: Member): boolean {
  return tags.site !== undefined && tags.site === config?.document.sites?.preferred;
}

/** Whether the newest granted token was released, so that none of its leases is still valid. */
export function isReleased(state: ControlState): boolean {
  return (
    state.lastGranted !== null && state.released !== null && tokensEqual(state.released.token, state.lastGranted.token)
  );
}

export function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

export function showToken(token: Token | null): string {
  return token === null ? "none" : formatToken(token);
}

/** Chooses the next Raft leader among live voters: the primary, or else the one with the longest log. */
export function successorOf(
  progress: ReadonlyArray<Readonly<Pick<Status["progress"][number], "id" | "match" | "recentActive">>>,
  others: readonly NodeId[],
  primary: NodeId | null,
): NodeId | null {
  const able = progress.filter(({ id, recentActive }) => recentActive && others.includes(id));
  const [best] = able.sort((a, b) => Number(b.id === primary) - Number(a.id === primary) || b.match - a.match);
  return best?.id ?? null;
}

/** Returns the current token's permit if it has not been claimed, which proves that the holder's server accepts no writes. */
export function unclaimedPermit({ restartPermit, current }: ControlState): RestartPermit | null {
  return restartPermit?.claim === null && tokensEqual(restartPermit.token, current) ? restartPermit : null;
}

/** True if the election may choose only the old primary, because that was restarted while automatic failover is paused. */
export function isForHolderOnly({ paused }: ControlState, { reason, target }: Recruit): boolean {
  return paused && reason === "released" && target !== null;
}

/** False for a target that the leader has picked. A switchover's target has been checked, or was forced. */
export function isOperatorsTarget({ history, current }: ControlState, { reason }: Recruit): boolean {
  const isAmended = history.some(({ kind, token }) => kind === "amendRecruit" && tokensEqual(token, current));
  return reason === "operator" || reason === "switchover" || isAmended;
}
