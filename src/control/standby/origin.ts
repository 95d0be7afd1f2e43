/**
 * The rules for data that another cluster wrote. That cluster's markers come from another Raft log, so they say nothing
 * about this cluster's promotions and are treated as absent.
 */

import type { Candidate, Recruit } from "../failover/positions.js";
import type { ControlState, Token } from "../types.js";
import { compareLsn } from "../values/lsn.js";
import { compareTokens, newerToken } from "../values/token.js";

interface NodeTokens {
  readonly pointedAt: Token | null;
  readonly promotedUnder: Token | null;
}

/** Returns `marker` if this cluster has written it since it last was a standby cluster, and otherwise null. */
export function ownMarker({ standby, origin }: ControlState, node: NodeTokens, marker: Token | null): Token | null {
  if (standby !== undefined) return null;
  if (origin === undefined || marker === null) return marker;
  // A node that missed the promotion may have followed the upstream further, to any token.
  const branch = newerToken(node.pointedAt, node.promotedUnder);
  const isBefore = (token: Token | null) => token !== null && compareTokens(token, origin.token) < 0;
  return isBefore(marker) || isBefore(branch) ? null : marker;
}

/**
 * Narrows an election to the nodes that have the WAL on which the cluster was promoted. Positions without a marker rank by
 * LSN alone, which would favor a node that followed an abandoned timeline further. After a planned promotion the result
 * can be empty, and the election then waits.
 */
export function withOrigin(
  { origin }: ControlState,
  recruit: Recruit,
  found: readonly Candidate[],
): readonly Candidate[] {
  if (origin === undefined) return found;
  const complete = found.filter(
    ({ report: { token, timeline, lsn } }) =>
      token !== null || (timeline >= origin.timeline && (!origin.planned || compareLsn(lsn, origin.lsn) >= 0)),
  );
  return complete.length > 0 || (origin.planned && !recruit.allowDataLoss) ? complete : found;
}
