/**
 * WAL handover: the agent of a crashed primary offers the WAL on its disk, and the standbys fetch what they lack before
 * one of them is chosen. During an election, a standby can offer its WAL in the same way. docs/internals/wal-handover.md explains why that is safe.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import type { WalOffer } from "../peers/gossip.js";
import type { Position } from "../state/promotion.js";
import { isElectable, memberById, nodeName, promotionOf } from "../state/queries.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import { type Token, tokensEqual } from "../values/token.js";
import type { LeaderInput, NodeAction, NodeInput } from "./decisions.js";
import { heardWithin } from "./presence.js";

/** The last primary's offer, or null. */
export function walOfferOf({ state: { lastGranted }, gossip }: Pick<LeaderInput, "state" | "gossip">): WalOffer | null {
  const offer = lastGranted === null ? undefined : gossip.get(lastGranted.holder)?.gossip.walOffer;
  return offer !== undefined && tokensEqual(offer.token, lastGranted?.token ?? null) ? offer : null;
}

export interface SourcedOffer {
  readonly source: NodeId;
  readonly offer: WalOffer;
}

/**
 * The offers that `taker` should consider, beginning with the last primary's. Every candidate takes the WAL of a node that is
 * too slow to be promoted itself, or may not be. Only the election's target takes the WAL of a node that could be.
 */
export function offersTo(input: Pick<LeaderInput, "state" | "gossip" | "now">, taker: NodeId): SourcedOffer[] {
  const { phase, current, lastGranted, members, leaseMs } = input.state;
  const primary = walOfferOf(input);
  const offers = primary === null || lastGranted === null ? [] : [{ source: lastGranted.holder, offer: primary }];
  for (const { id } of phase.kind === "recruit" ? members : []) {
    const { walBound, standbyOffer } = input.gossip.get(id)?.gossip ?? {};
    if (standbyOffer === undefined || !tokensEqual(standbyOffer.election, current)) continue;
    const isTarget = phase.kind === "recruit" && phase.target === taker;
    if (walBound !== undefined || standbyOffer.isForAll || isTarget)
      offers.push({ source: id, offer: standbyOffer.offer });
  }
  return offers.filter(({ source }) => source !== taker && heardWithin(input, source, leaseMs));
}

/** Returns the action of a standby that lacks offered WAL and may take it now, or null. */
export function takingWal(input: NodeInput): NodeAction | null {
  const { state, selfId, server, pointedAt, pledgedFor, offered, data } = input;
  const self = memberById(state, selfId);
  if (!offered || !isElectable(self)) return null;
  // A former primary takes no WAL before its data files are checked and it has restarted (see `joinPrimary`).
  if (server.ranCrashRecovery === true || (data !== undefined && data.kind !== "sound")) return null;
  const { source, offer, hasExited, receivedLsn } = offered;
  // Take WAL only during an election, or just before it if the primary's server has exited. Once a node is chosen, more
  // WAL could only put this one past the switch point.
  if (state.phase.kind !== "recruit" && !(state.phase.kind === "steady" && hasExited)) return null;
  // Require the offer's marker as well as its timeline. Two promotions can have the same timeline number, and replay
  // cannot tell their WAL apart.
  const isOnItsHistory = tokensEqual(server.markerToken, offer.token) && server.timeline === offer.timeline;
  if (server.inRecovery !== true || server.rejoining === true || !isOnItsHistory) return null;
  // A server that rejects connections does not show its upstream. Its pledge proves that it has none.
  if (!server.reachable && !(state.phase.kind === "recruit" && tokensEqual(pledgedFor, state.current))) return null;
  // A standby that streams from another standby stays connected after the crash, and could learn of the next timeline
  // while we write WAL of the old one. It must disconnect first.
  const isDetached = server.followingToken === null && server.followsUnknown !== true && !server.streaming;
  const isDirect = tokensEqual(pointedAt, offer.token) && self?.tags.replicatefrom === undefined;
  if (server.replayLsn === null || !(isDetached || isDirect)) return null;
  const fromLsn =
    receivedLsn !== null && compareLsn(receivedLsn, server.replayLsn) > 0 ? receivedLsn : server.replayLsn;
  if (compareLsn(fromLsn, offer.endLsn) >= 0) return null;
  const text = `fetching the last WAL of ${nodeName(state, source)}, up to ${offer.endLsn}, from its agent`;
  return { type: "takeWal", source, offer, fromLsn, text };
}

/** How long a standby fetches before it reports its position, and an election waits for WAL that holds no commit. */
export function walHandoverTimeoutMs(leaseMs: Millis): Millis {
  return Math.min(leaseMs / 10, 300);
}

/** Whether the offer continues this position. */
export function lacks({ token, lsn }: Position, offer: WalOffer): boolean {
  return tokensEqual(token, offer.token) && compareLsn(lsn, offer.endLsn) < 0;
}

/** Where the last primary has reported that its acknowledged commits end, or null. It may have made more since. */
export function lastCommitOf({ state: { lastGranted }, gossip }: Pick<LeaderInput, "state" | "gossip">): Lsn | null {
  const reported = lastGranted === null ? undefined : gossip.get(lastGranted.holder)?.gossip.lastCommit;
  return reported !== undefined && tokensEqual(reported.token, lastGranted?.token ?? null) ? reported.lsn : null;
}

/**
 * Returns the position from which the last primary scans its WAL for commits that no standby has: the highest replay
 * position of a promotable standby on the history of `token`. Returns null if there is no such standby.
 *
 * A receive position would not do. It can lie inside a record, and the standby may later report a lower position.
 */
export function unreplicatedFrom(
  { state, gossip }: Pick<LeaderInput, "state" | "gossip">,
  selfId: NodeId,
  token: Token,
): { readonly timeline: number; readonly lsn: Lsn } | null {
  const timeline = promotionOf(state, token)?.timeline ?? null;
  const positions = state.members.flatMap((member) => {
    const reported = gossip.get(member.id)?.gossip;
    // A standby that rejects connections counts as stopped, but has a replay position once it is at rest.
    const isStandby = reported?.role === "standby" || reported?.role === "stopped";
    if (member.id === selfId || !isElectable(member) || !isStandby) return [];
    return tokensEqual(reported.token, token) && reported.timeline === timeline ? [reported.replayLsn] : [];
  });
  const lsn = positions
    .filter((position) => position !== null)
    .sort(compareLsn)
    .at(-1);
  return timeline === null || lsn === undefined ? null : { timeline, lsn };
}
