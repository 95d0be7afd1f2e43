/** The orders in which an election prefers its candidates. None of them is a matter of safety. */

import type { Millis } from "../../../raft/types.js";
import type { Recruit } from "../../state/promotion.js";
import { comparePreference, unopenedPromotions } from "../../state/queries.js";
import type { LeaderInput } from "../decisions.js";
import { compareHandicaps, handicapOf, lacksSlots } from "../handicap.js";
import { type Candidate, comparePoints } from "./evidence.js";

/** The best-ranked node. A requested target wins instead if its position is equal, or if data loss was allowed. */
export function preferred(input: LeaderInput, recruit: Recruit, eligible: readonly Candidate[]): Candidate {
  const ranked = [...eligible].sort((a, b) => byRank(input, a, b));
  const first = ranked[0] as Candidate;
  const target = ranked.find(({ member }) => member.id === recruit.target);
  if (target === undefined) return first;
  return recruit.allowDataLoss || comparePoints(target, first) === 0 ? target : first;
}

/** Orders nodes by their prospects as the primary, whatever their positions. One failed promotion is forgiven. */
export function bySuitability(input: LeaderInput, recruit: Recruit, a: Candidate, b: Candidate): number {
  const isTarget = ({ member }: Candidate) => Number(member.id === recruit.target);
  const isDeposed = ({ member }: Candidate) =>
    Number(recruit.reason === "operator" && member.id === input.state.lastGranted?.holder);
  const failures = ({ member }: Candidate) => {
    const count = unopenedPromotions(input.state).filter(({ holder }) => holder === member.id).length;
    return Math.max(0, count - 1);
  };
  const byHandicap = compareHandicaps(handicapOf(input, a.member), handicapOf(input, b.member));
  return (
    isTarget(b) - isTarget(a) ||
    byIntegrity(a, b) ||
    isDeposed(a) - isDeposed(b) ||
    failures(a) - failures(b) ||
    byHandicap
  );
}

/** Prefers a node with no failed promotion, then the one that failed longest ago, and then the lower handicap. */
export function byFitness(
  input: LeaderInput,
  { member: a }: Candidate,
  { member: b }: Candidate,
  handicap = handicapOf,
): number {
  const failed = unopenedPromotions(input.state).map(({ holder }) => holder);
  return (
    failed.lastIndexOf(a.id) - failed.lastIndexOf(b.id) || compareHandicaps(handicap(input, a), handicap(input, b))
  );
}

/** Best first: by position, `byIntegrity`, `byFitness`, slots, preferred site and failover priority, `bySpeed`, and lowest member ID. */
export function byRank(input: LeaderInput, a: Candidate, b: Candidate): number {
  return (
    comparePoints(b, a) ||
    byIntegrity(a, b) ||
    byFitness(input, a, b) ||
    Number(lacksSlots(input, a.node)) - Number(lacksSlots(input, b.node)) ||
    comparePreference(input.state, a.member, b.member) ||
    bySpeed(a, b) ||
    a.member.id - b.member.id
  );
}

/**
 * Pledges that take less than this count as equally fast. One on healthy disks does, and smaller differences are noise.
 */
const slowPledgeMs: Millis = 250;

/** Prefers the node that can open sooner. A pledge and a promotion both wait for a few writes to the node's disks. */
function bySpeed(a: Candidate, b: Candidate): number {
  const delayMs = ({ report: { pledgeMs = 0 } }: Candidate) => Math.max(pledgeMs, slowPledgeMs);
  return delayMs(a) - delayMs(b);
}

/** Prefers a node whose disk has lost nothing. */
function byIntegrity(a: Candidate, b: Candidate): number {
  return Number(a.hasLostWal) - Number(b.hasLostWal);
}
