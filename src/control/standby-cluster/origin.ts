/**
 * The rules for data that another cluster wrote. That cluster's markers come from another Raft log, so they say nothing
 * about this cluster's promotions and are treated as absent.
 */

import type { NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { lastStandbyToken } from "../state/older-formats.js";
import type { Report } from "../state/promotion.js";
import type { Origin } from "../state/standby.js";
import { compareLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { compareTokens, newerToken } from "../values/token.js";

type Position = Pick<Extract<Report, { kind: "position" }>, "token" | "timeline" | "lsn">;

interface NodeTokens {
  readonly pointedAt: Token | null;
  readonly promotedUnder: Token | null;
}

/** Returns `marker` if this cluster has written it since it last was a standby cluster, and otherwise null. */
export function ownMarker({ standby, origin }: ControlState, node: NodeTokens, marker: Token | null): Token | null {
  if (standby !== undefined) return null;
  if (origin === undefined || marker === null) return marker;
  // Distrust even a newer marker on a node that missed the promotion, because it may have followed the upstream
  // further, to any token.
  const branch = newerToken(node.pointedAt, node.promotedUnder);
  const isBefore = (token: Token | null) => token !== null && compareTokens(token, origin.token) < 0;
  return isBefore(marker) || isBefore(branch) ? null : marker;
}

/** True if a server on this timeline has replayed only the upstream's WAL, whichever primary it has been told to follow since. */
export function precedesPromotion(state: ControlState, timeline: number | null): boolean {
  const { origin } = state;
  return origin !== undefined && timeline !== null && timeline <= origin.timeline && hasUpstreamData(state, origin);
}

/** False after a restore or a major upgrade, which can use the upstream's timeline numbers again. */
function hasUpstreamData({ generation }: ControlState, origin: Origin): boolean {
  return generation === undefined || compareTokens(generation.token, origin.token) < 0;
}

/**
 * Whether a node's WAL includes that on which the cluster was promoted. Without a marker, a later timeline or a higher LSN
 * proves nothing: only a node that was chosen since can have extended that WAL, so any other has an abandoned history.
 */
export function continuesOrigin(state: ControlState, origin: Origin, id: NodeId, position: Position): boolean {
  if (position.token !== null) return true;
  if (!wasChosen(state, id)) return endsAt(origin, position);
  return position.timeline >= origin.timeline && (!origin.planned || compareLsn(position.lsn, origin.lsn) >= 0);
}

/**
 * True if a node would pass `continuesOrigin` on its numbers alone. An abandoned timeline can have the same number as the
 * upstream's and end at the same LSN, so the node must also have compared its WAL under the standby cluster's last token.
 */
export function onlyResemblesOrigin(
  state: ControlState,
  id: NodeId,
  { pointedAt }: NodeTokens,
  position: Position,
): boolean {
  const { origin, phase, history } = state;
  if (origin?.planned !== true || (phase.kind === "recruit" && phase.allowDataLoss)) return false;
  if (position.token !== null || wasChosen(state, id) || !endsAt(origin, position)) return false;
  return pointedAt === null || compareTokens(pointedAt, lastStandbyToken(origin, history)) < 0;
}

/**
 * True if a promotion with this parent is the first to write to the data of a standby cluster that was promoted
 * without a handover. That data may lack the upstream's last commits.
 */
export function followsForcedPromotion(state: ControlState, parent: Token | null): boolean {
  const { origin } = state;
  return parent === null && origin !== undefined && !origin.planned && hasUpstreamData(state, origin);
}

function wasChosen({ promotions }: ControlState, id: NodeId): boolean {
  return promotions.some(({ holder }) => holder === id);
}

/**
 * True if the position is on the origin's timeline and, after a planned promotion, at its LSN. Only a planned promotion
 * fixes the end of the upstream's WAL.
 */
function endsAt(origin: Origin, { timeline, lsn }: Position): boolean {
  return timeline === origin.timeline && (!origin.planned || compareLsn(lsn, origin.lsn) === 0);
}
