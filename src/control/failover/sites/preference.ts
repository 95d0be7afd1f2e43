/**
 * The preferred site. An election breaks ties in its favor. If its nodes are behind, the most advanced node is promoted as
 * an interim primary and switches over once one of them has caught up. Catching up before the promotion would prolong the
 * outage, and would move positions that the election has counted as final.
 */

import type { NodeId } from "../../../raft/types.js";
import { hasSet } from "../../durability/rules.js";
import { conflictOf } from "../../operations/conflict.js";
import type { Member } from "../../state/member.js";
import type { Recruit } from "../../state/promotion.js";
import { byPreference, isElectable, isInPreferredSite, promotionOf, unopenedPromotions } from "../../state/queries.js";
import { tokensEqual } from "../../values/token.js";
import type { LeaderAction, LeaderInput } from "../decisions.js";
import { lacksRetained } from "../full-volume.js";
import { needsConsent } from "../handicap.js";
import { hasReportedPosition } from "../presence.js";
import { hasCaughtUp } from "../quorum/set-change.js";

/**
 * How long the preferred site has to catch up. A later switchover would come as a surprise, so the interim primary then
 * stays.
 */
const catchUpLimitMs = 60_000;

export function isInterim(input: LeaderInput, { target, reason }: Recruit, chosen: Member): boolean {
  if (target !== null || reason === "switchover" || isInPreferredSite(input.state, chosen)) return false;
  // Ignore preferred nodes whose promotion has just failed. The role could otherwise go back and forth for as long as
  // the cause lasts.
  const hasFailed = (id: NodeId) => unopenedPromotions(input.state).some(({ holder }) => holder === id);
  return preferredNodes(input).some(({ id }) => hasReportedPosition(input, id) && !hasFailed(id));
}

/**
 * Proposes the switchover from an interim primary to a node in the preferred site that has caught up. It is attempted
 * only once.
 */
export function returnToPreferredSite(input: LeaderInput): LeaderAction | null {
  const { state, gossip } = input;
  const promotion = promotionOf(state, state.current);
  if (promotion?.interim !== true || state.paused || state.durability.target !== null) return null;
  if (conflictOf(state) !== null) return null;
  const { token, holder } = promotion;
  const entry = (wanted: string) =>
    state.history.find((event) => event.kind === wanted && tokensEqual(event.token, token));
  // Measure on the primary's clock, so that a change of Raft leader does not restart the limit.
  const openForMs = (gossip.get(holder)?.gossip.atMs ?? Number.NaN) - (entry("opened")?.atMs ?? Number.NaN);
  if (!(Math.abs(openForMs) < catchUpLimitMs) || entry("handover") !== undefined) return null;
  const isSafe = ({ id }: Member) => !hasSet(state.durability) || state.durability.members.includes(id);
  const isFit = (member: Member) =>
    hasCaughtUp(input, member.id) && !needsConsent(input, member) && !lacksRetained(input, member.id);
  const target = preferredNodes(input).find((member) => isSafe(member) && isFit(member));
  if (target === undefined) return null;
  const why = `${target.name} has caught up and is in the preferred site`;
  return { type: "propose", command: { type: "handover", from: token, target: target.id, why } };
}

function preferredNodes({ state }: LeaderInput): Member[] {
  return state.members
    .filter((member) => isElectable(member) && isInPreferredSite(state, member))
    .sort((a, b) => byPreference(state, a, b));
}
