/**
 * The rules for data that another cluster wrote. That cluster's markers come from another Raft log, so they say nothing
 * about this cluster's promotions and are treated as absent.
 */

import type { ControlState } from "../state/control-state.js";
import type { Token } from "../values/token.js";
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
