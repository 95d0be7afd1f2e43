/**
 * A node of a standby cluster may hold the only copy of a commit. It gives that up only to a proven failover of the upstream,
 * or with an operator's consent. The upstream's identity proves nothing, because a disk snapshot has it too.
 */

import type { ControlState } from "../state/control-state.js";
import { promotionOf } from "../state/queries.js";
import type { StandbyCluster, UpstreamFailover, UpstreamIdentity } from "../state/standby.js";
import { lsnDifference } from "../values/lsn.js";
import { compareTokens, type Token } from "../values/token.js";
import { comparePoints, isOnHistory, type WalHistory, type WalPoint } from "./history.js";

/** True if `seen` may be recorded, because it completes what is known and contradicts nothing. */
export function addsIdentity(known: UpstreamIdentity | undefined, seen: UpstreamIdentity): boolean {
  if (known === undefined) return true;
  return known.clusterId === seen.clusterId && known.generation === undefined && seen.generation !== undefined;
}

/**
 * The cluster to which a planned demotion has handed over, until this cluster follows it. A planned demotion consents
 * to no loss. A later `setUpstream` does, and sets `began`.
 */
function awaitedSuccessor(standby: StandbyCluster | undefined): UpstreamIdentity | undefined {
  const { handedOver, timeline, began } = standby ?? {};
  return handedOver && timeline === undefined && began === undefined ? { clusterId: handedOver.to } : undefined;
}

/** Returns why a server is known not to continue what this cluster has followed, or null. */
export function whyReplaced(standby: StandbyCluster | undefined, seen: UpstreamIdentity | null): string | null {
  const known = standby?.followed ?? awaitedSuccessor(standby);
  if (known === undefined || seen === null) return null;
  if (seen.clusterId !== known.clusterId) return `it belongs to cluster ${seen.clusterId}, not ${known.clusterId}`;
  const isSame = !known.generation || !seen.generation || known.generation === seen.generation;
  return isSame ? null : "its cluster has been restored from a backup";
}

export const keptFailovers = 16;

/** The failovers that this cluster can prove to a standby cluster. */
export function ownFailovers(state: ControlState): UpstreamFailover[] {
  const failovers = state.promotions.flatMap(({ sawParent, parent, forkLsn: lsn, timeline: to }) => {
    const timeline = promotionOf(state, parent)?.timeline;
    return sawParent && timeline && lsn && to ? [{ timeline, lsn, to }] : [];
  });
  return failovers.slice(-keptFailovers);
}

interface Source {
  readonly cluster?: { readonly failovers?: readonly UpstreamFailover[] } | null;
  readonly history: WalHistory;
  readonly failover?: UpstreamFailover;
}

/** Compares a node's WAL, which ends at `own`, with a source's. */
export interface Parting {
  readonly own: WalPoint;
  /** The last point up to which both have the same WAL. */
  readonly shared: WalPoint | null;
}

/**
 * True if the node may discard its WAL after `shared` in order to follow `source`: a proven failover of the upstream
 * has lost that WAL, or an operator has consented.
 *
 * For example, the node is at 0/900 on timeline 1, and the source left that timeline at 0/800. If the upstream proves a
 * failover at 0/800, the node may be rewound. Without that proof or consent, the source may be a restored snapshot, so
 * the node keeps its WAL.
 * @param pointedAt the last token under which the node was given a source of WAL
 */
export function mayDiscard(
  standby: StandbyCluster,
  pointedAt: Token | null,
  { own, shared }: Parting,
  source: Source,
): boolean {
  const isLostBy = (failover?: UpstreamFailover) =>
    failover && shared && comparePoints(failover, shared) === 0 && own.timeline < failover.to;
  const { timeline, since, upstream, failovers = [] } = standby;
  // Use the recorded failovers only if they lead to the source's timeline. They say nothing about a source that may
  // have been restored since.
  const isFollowed = [source.history.timeline, source.failover?.timeline].includes(timeline ?? 0);
  const recorded = failovers.filter(({ to }) => isFollowed || to === source.history.timeline);
  if ([source.failover, ...(source.cluster?.failovers ?? []), ...recorded].some(isLostBy)) return true;
  const isOlderThan = (token: Token) => pointedAt === null || compareTokens(pointedAt, token) < 0;
  if (timeline === undefined) return upstream.dsn === null ? isOlderThan(since) : isAccepted(standby, source);
  // A standby leader has used the consent, which still covers older WAL on the other nodes. An older state may have no
  // record of that.
  const consent = standby.consent ?? (isAccepted(standby, source) ? { token: since, timeline } : undefined);
  if (consent === undefined || !isFollowed || !isOlderThan(consent.token)) return false;
  // The source may have been rolled back on its timeline since, so keep WAL that ends on that timeline.
  return (shared?.timeline ?? 0) < consent.timeline || own.timeline > consent.timeline;
}

/**
 * True if the operator's command accepts the source's history. `setUpstream` accepts any, and a planned demotion only
 * one that continues this cluster's.
 */
export function isAccepted({ handedOver, began }: StandbyCluster, { history }: Source): boolean {
  if (handedOver === undefined || began !== undefined) return true;
  return history.timeline > handedOver.timeline && isOnHistory(handedOver, history);
}

export function isNewFailover({ failovers = [] }: StandbyCluster, failover: UpstreamFailover): boolean {
  return !failovers.some((known) => known.to === failover.to && comparePoints(known, failover) === 0);
}

/** Names the WAL that the node would discard to follow the source, or returns null. */
export function describeLoss({ own, shared }: Parting): string | null {
  if (shared === null) return `some or all of the commits up to ${own.lsn}`;
  const bytes = lsnDifference(own.lsn, shared.lsn);
  return bytes > 0 ? `the commits between ${shared.lsn} and ${own.lsn} (${bytes} bytes of WAL)` : null;
}
