/** Limited waits for reports that an election does not need, but that could improve its choice. */

import type { Millis } from "../../../raft/types.js";
import type { Recruit } from "../../state/promotion.js";
import { byPreference, isElectable, isForHolderOnly, memberById } from "../../state/queries.js";
import type { LeaderInput } from "../decisions.js";
import { handicapOf, lacksSlots } from "../handicap.js";
import { hasPrimaryExited, heardWithin, isActive } from "../presence.js";
import { plannedLimitMs } from "../switchover.js";
import type { Ballot } from "./ballot.js";
import { type Candidate, candidatesAmong, hasAllWal } from "./evidence.js";

export function whyReportsAreAwaited(input: LeaderInput, recruit: Recruit, ballot: Ballot): string | null {
  const late = isWinnerCertain(input, recruit, ballot) ? null : stragglers(input, ballot);
  if (ballot.isWaived) return late;
  return late ?? plannedTarget(input, recruit, ballot);
}

function graceMs(leaseMs: Millis): Millis {
  return Math.min(leaseMs / 10, 200);
}

/** Waits briefly for reachable nodes that have not reported yet, because one of them may have more WAL. */
function stragglers(input: LeaderInput, { admitted, contenders }: Ballot): string | null {
  const exited = hasPrimaryExited(input) ? admitted.lastPrimary : null;
  const silent = contenders.filter(({ id }) => !input.reports.has(id) && isActive(input, id) && id !== exited);
  if (silent.length === 0 || input.firstReportMs === null) return null;
  // Add a round trip to the grace period, because the first report may be the leader's own.
  if (input.now - input.firstReportMs >= graceMs(input.state.leaseMs) + (input.roundTripMs ?? 0)) return null;
  return `waiting a moment for ${silent.map(({ name }) => name).join(", ")}`;
}

/**
 * Whether no further report could change the choice, because the node that would win a tie has all WAL. The old primary
 * is excluded, because its promotion may have failed.
 */
function isWinnerCertain(input: LeaderInput, { target }: Recruit, { admitted, contenders }: Ballot): boolean {
  const favorites = contenders
    .filter((member) => isElectable(member) && member.id !== admitted.lastPrimary)
    .sort((a, b) => Number(b.id === target) - Number(a.id === target) || byPreference(input.state, a, b));
  const [favorite] = candidatesAmong(admitted, favorites.slice(0, 1));
  if (favorite === undefined || (favorite.node !== target && lacksSlots(input, favorite.node))) return false;
  return handicapOf(input, favorite.member) === "fit" && hasAllWal(admitted, favorite);
}

function plannedTarget(input: LeaderInput, recruit: Recruit, { admitted, eligible }: Ballot): string | null {
  const { state, now, phaseSinceMs, reports } = input;
  const target = memberById(state, recruit.target ?? 0);
  const isReady = (candidate: Candidate) => candidate.report.dataCheck === undefined || eligible.includes(candidate);
  if (target === undefined || candidatesAmong(admitted, [target]).some(isReady)) return null;
  if (isForHolderOnly(state, recruit))
    return `automatic failover is paused; waiting for ${target.name}, the last primary`;
  if (recruit.reason !== "switchover" || now - phaseSinceMs > plannedLimitMs(state.leaseMs)) return null;
  const isReachable = isActive(input, target.id) || heardWithin(input, target.id, state.leaseMs);
  if (!isElectable(target) || !isReachable || reports.has(target.id)) return null;
  return `waiting for ${target.name}, the target of the switchover`;
}
