/**
 * A standby cluster may hold the only copy of a commit. It gives that up by itself only to a failover of the cluster that it
 * has been following. `setUpstream` forgets that cluster and its timeline, which is the operator's consent to anything else.
 */

import type { StandbyCluster } from "../state/standby.js";
import type { UpstreamIdentity } from "../types.js";
import { lsnDifference } from "../values/lsn.js";
import { compareTokens, type Token } from "../values/token.js";
import type { WalPoint } from "./history.js";

/** True if `seen` may be recorded, because it completes what is known and contradicts nothing. */
export function addsIdentity(known: UpstreamIdentity | undefined, seen: UpstreamIdentity): boolean {
  if (known === undefined) return true;
  return known.clusterId === seen.clusterId && known.generation === undefined && seen.generation !== undefined;
}

/** A planned demotion consents to no loss. A later `setUpstream` does, and sets `began`. */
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

/** @param partsAtFailover true if the histories part where the server, a running standby, was promoted */
export function mayDiscardFor(
  standby: StandbyCluster | undefined,
  seen: UpstreamIdentity | null,
  partsAtFailover: boolean,
): boolean {
  const isSameCluster = seen !== null && whyReplaced(standby, seen) === null;
  // A handover records no generation, so any but the first may come from a later restore.
  if (awaitedSuccessor(standby)) return isSameCluster && ((seen.generation ?? 1) === 1 || partsAtFailover);
  if (standby?.timeline === undefined) return true;
  return standby.followed === undefined ? partsAtFailover : isSameCluster;
}

/**
 * The consent also covers a node that becomes the leader before it has rewound. An upstream without a recorded identity is
 * recognized by the timeline that an earlier leader followed.
 *
 * @param timelines the server's timeline, and the one from which it is known to have failed over
 */
export function hasUnusedConsent(
  standby: StandbyCluster | undefined,
  pointedAt: Token | null,
  timelines: ReadonlyArray<number | undefined>,
): boolean {
  if (standby?.timeline === undefined || standby.followed !== undefined) return false;
  if (standby.handedOver !== undefined && standby.began === undefined) return false;
  return timelines.includes(standby.timeline) && (pointedAt === null || compareTokens(pointedAt, standby.since) < 0);
}

/** Names the WAL that a node would discard to follow a server with which it shares `shared`. Null if there is none. */
export function describeLoss({
  own,
  shared,
}: {
  readonly own: WalPoint;
  readonly shared: WalPoint | null;
}): string | null {
  if (shared === null) return `all commits up to ${own.lsn}`;
  const bytes = lsnDifference(own.lsn, shared.lsn);
  return bytes > 0 ? `the commits between ${shared.lsn} and ${own.lsn} (${bytes} bytes of WAL)` : null;
}
