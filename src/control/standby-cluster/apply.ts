/**
 * The log entries that make a cluster a standby cluster, change its leader or upstream, and end that role
 * (docs/internals/protocol.md section 16). Each creates a token, so a late or repeated entry is refused.
 */

import { withoutSet } from "../durability/rules.js";
import type { ControlState } from "../state/control-state.js";
import { tokenAt } from "../state/control-state.js";
import type { Command } from "../state/entries.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  refuse,
  refusePhase,
  refuseTarget,
  refuseToken,
} from "../state/outcome.js";
import { currentHolder, isElectable, isReleased, memberById, nodeName, promotionOf } from "../state/queries.js";
import type { StandbyCluster, Upstream } from "../state/standby.js";
import type { Lsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";
import { addsIdentity, isNewFailover, keptFailovers } from "./consent.js";

/**
 * How far a promoted cluster's token terms start above those of its upstream. The upstream may have promoted nodes whose
 * markers this cluster has not seen, and their tokens must still be older. Without an offer, the node may yet replay
 * such a marker, even one that the upstream's own planned promotion has raised.
 */
export const termMargin = { planned: 1000, forced: 100_000 };

/** Ends the cluster's own history. Its promotions, synchronous set and slots describe WAL that may now be rewound. */
export function asStandbyCluster(
  state: ControlState,
  place: Place,
  upstream: Upstream,
  handedOver?: StandbyCluster["handedOver"],
): ControlState {
  const { origin: _o, scheduled: _s, restartPermit: _r, slots: _l, archive: _a, collations: _c, ...kept } = state;
  const token = tokenAt(state, place);
  return {
    ...kept,
    // Forget the last grant only if it was released. Otherwise its lease may still be running, and the next grant must
    // wait for it.
    ...(isReleased(state) && { lastGranted: null, released: null }),
    phase: { kind: "steady" },
    current: token,
    promotions: [],
    handover: null,
    durability: withoutSet(state.durability),
    standby: { upstream, since: token, leader: null, ...(handedOver && { handedOver }) },
  };
}

/** Starts a planned demotion. The primary stops as for a switchover. */
export function demoteCluster(state: ControlState, command: CommandOf<"demoteCluster">, place: Place): Applied {
  const { from, upstream, successor, successorToken, drain } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, command.type, from);
  if (state.phase.kind !== "steady") return refusePhase(state, command.type);
  if (state.handover !== null) return refuse(state, "handover-in-progress", "a switchover is in progress");
  const handover = {
    from,
    target: null,
    atIndex: place.index,
    demotion: { upstream, successor, ...(successorToken && { successorToken }) },
    ...(drain && { drain }),
  };
  const name = nodeName(state, currentHolder(state) ?? 0);
  const text = `An operator asked node ${name} to hand over to cluster ${successor}.`;
  return accept(note({ ...state, handover }, command, place, from, name, text), { ok: true, token: from });
}

/**
 * Completes a planned demotion when the primary's release is applied. Without a shutdown checkpoint the end of the WAL is
 * unknown, so the cluster fails over instead and keeps its role.
 */
export function afterRelease(state: ControlState, command: Command, place: Place, lsn: Lsn | null): ControlState {
  const demotion = state.handover?.demotion;
  const { token, timeline = null } = promotionOf(state, state.current) ?? {};
  if (demotion === undefined || lsn === null || token === undefined || timeline === null) return state;
  const { upstream, successor, successorToken } = demotion;
  const record = { to: successor, slot: upstream.slot, token, timeline, lsn };
  const next = asStandbyCluster(state, place, upstream, { ...record, ...(successorToken && { successorToken }) });
  const text = `This is now a standby cluster. Cluster ${successor} may be promoted once it has replayed ${lsn}.`;
  return note(next, { ...command, type: "demoteCluster" } as Command, place, next.current, null, text);
}

/** Changes a standby cluster's upstream. With `discardsHistory`, demotes any other cluster at once. */
export function setUpstream(state: ControlState, command: CommandOf<"setUpstream">, place: Place): Applied {
  const { from, upstream, discardsHistory, began, text } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, command.type, from);
  if (state.standby === undefined && !discardsHistory) return refuseOutsideStandbyCluster(state);
  const changed = state.standby === undefined ? asStandbyCluster(state, place, upstream) : state;
  const token = tokenAt(state, place);
  const { leader = null, timeline, handedOver } = changed.standby ?? {};
  // Keep the offer until the successor has a primary, because the successor needs it. After that, it would say nothing
  // about the new upstream.
  const pending = timeline === undefined && handedOver && { handedOver };
  const standby = { upstream, since: token, ...(began && { began }), leader, ...pending };
  const next = { ...changed, current: token, standby };
  return accept(note(next, command, place, token, null, text), { ok: true, token });
}

export function upstreamTimeline(state: ControlState, command: CommandOf<"upstreamTimeline">, place: Place): Applied {
  const { since, timeline, followed, acceptedUnder: token, failover } = command;
  const known = state.standby;
  if (known === undefined || !tokensEqual(since, known.since)) return refuseToken(state, command.type, since);
  const failovers = failover && isNewFailover(known, failover) && [...(known.failovers ?? []), failover];
  const standby = {
    ...known,
    ...(followed && addsIdentity(known.followed, followed) && { followed }),
    ...(token && known.timeline === undefined && { consent: { token, timeline } }),
    ...(failovers && { failovers: failovers.slice(-keptFailovers) }),
  };
  if (timeline <= (known.timeline ?? 0)) return accept({ ...state, standby });
  const text = `The upstream is on timeline ${timeline}.`;
  const { handedOver, ...kept } = standby;
  // Keep the offer only if the upstream is on a later timeline. Only such a primary can have continued this cluster's
  // WAL.
  const continued = handedOver !== undefined && timeline > handedOver.timeline && { handedOver };
  return accept(note({ ...state, standby: { ...kept, timeline, ...continued } }, command, place, null, null, text));
}

export function standbyLeader(state: ControlState, command: CommandOf<"standbyLeader">, place: Place): Applied {
  const { from, node, text } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, command.type, from);
  if (state.standby === undefined) return refuseOutsideStandbyCluster(state);
  if (node !== state.standby.leader && !isElectable(memberById(state, node))) return refuseTarget(state, node);
  const token = tokenAt(state, place);
  const next = { ...state, current: token, standby: { ...state.standby, leader: node } };
  return accept(note(next, command, place, token, nodeName(state, node), text), { ok: true, token });
}

/** Chooses the first primary. From here on, the ordinary failover rules grant its lease or replace it. */
export function promoteCluster(state: ControlState, command: CommandOf<"promoteCluster">, place: Place): Applied {
  const { from, node, marker, timeline, lsn, planned, text } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, command.type, from);
  if (state.standby === undefined) return refuseOutsideStandbyCluster(state);
  if (!isElectable(memberById(state, node))) return refuseTarget(state, node);
  const firstTerm = (marker?.term ?? 0) + termMargin[planned ? "planned" : "forced"];
  const termOffset = Math.max(state.termOffset ?? 0, firstTerm - place.term);
  const { standby: _, ...kept } = { ...state, termOffset };
  const token = tokenAt(kept, place);
  const next: ControlState = {
    ...kept,
    current: token,
    phase: { kind: "promoted", holder: node },
    promotions: [{ token, parent: null, holder: node, timeline: null, forkLsn: null }],
    // Record `from` only if the entry has a fact, which proves that no member runs a release that would omit it.
    origin: { token, ...(command.fact && { from }), timeline, lsn, planned },
  };
  return accept(note(next, command, place, token, nodeName(state, node), text), { ok: true, token });
}

export function refuseInStandbyCluster(state: ControlState): Applied {
  return refuse(state, "standby-cluster", "this is a standby cluster, which has no primary");
}

function refuseOutsideStandbyCluster(state: ControlState): Applied {
  return refuse(state, "not-standby-cluster", "this is not a standby cluster");
}
