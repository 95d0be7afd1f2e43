/**
 * Step 3 of an election. Usually the eligible node with the newest marker and then the highest LSN wins, and `rank.ts`
 * breaks ties. This file has the exceptions of each mode.
 */

import { hasSet } from "../../durability/rules.js";
import { lastAdvanceMs } from "../../peers/advance.js";
import type { Member } from "../../state/member.js";
import type { Recruit } from "../../state/promotion.js";
import { isElectable, isForHolderOnly, unopenedPromotions } from "../../state/queries.js";
import { tokensEqual } from "../../values/token.js";
import { howToAcceptOrder } from "../collations.js";
import type { LeaderInput } from "../decisions.js";
import { compareHandicaps, handicapWorthLossOf, ownHandicapOf } from "../handicap.js";
import { holderWaitMs } from "../lease.js";
import { type Ballot, whyIneligible } from "./ballot.js";
import { type Candidate, comparePoints, hasShutdownCheckpoint, highest } from "./evidence.js";
import { isWithinLag } from "./loss.js";
import { byFitness, byRank, bySuitability, preferred } from "./rank.js";
import { hasEveryCommit, shortfall } from "./suffice.js";

/** `remark` is a sentence for history, or empty. */
type Choice = { readonly chosen: Candidate; readonly remark: string } | { readonly why: string };

/** Whether the candidate would get time to fetch the last primary's commits before its promotion. */
type MayCatchUp = (candidate: Candidate) => boolean;

export function choose(input: LeaderInput, recruit: Recruit, ballot: Ballot, mayCatchUp: MayCatchUp): Choice {
  const first = highest(ballot.candidates);
  if (first === undefined) return { why: "no node that reported has the last WAL of the cluster that handed over" };
  if (!hasSet(input.state.durability)) return chooseInAsyncMode(input, recruit, ballot, mayCatchUp);
  if (!ballot.isWaived) return chooseInQuorumMode(input, recruit, ballot, first);
  // The guarantee is waived, so the best available position wins, even outside the set.
  const remark = `An operator accepted the loss of acknowledged commits that only ${ballot.absent} may have.`;
  return { chosen: preferred(input, recruit, ballot.eligible), remark };
}

/**
 * Quorum mode: a more suitable node may win with less WAL than `first`, provided that the evidence suffices for its own position.
 *
 * For example, an election needs two nodes, and db2, db3 and db4 report 0/100, 0/200 and 0/300. db3 may be
 * promoted, because db2 and db3 vouch for 0/200. db2 may not.
 */
function chooseInQuorumMode(input: LeaderInput, recruit: Recruit, ballot: Ballot, first: Candidate): Choice {
  const { admitted, requirement, eligible } = ballot;
  const { name } = first.member;
  const choiceOf = (chosen: Candidate, ifBehind: string): Choice => ({
    chosen,
    remark: comparePoints(chosen, first) < 0 ? ifBehind : "",
  });
  if (recruit.allowDataLoss && eligible.length > 0)
    return choiceOf(preferred(input, recruit, eligible), `An operator accepted the loss of commits that ${name} has.`);
  const keeper = loneKeeper(input, recruit, ballot, first);
  if (keeper !== undefined) {
    const why = `waiting for ${keeper.member.name}, the last primary, to check its data files`;
    return eligible.includes(keeper) ? choiceOf(keeper, "") : { why };
  }
  const level = eligible.filter((candidate) => comparePoints(candidate, first) === 0);
  const usual = level.length === 0 ? undefined : preferred(input, recruit, level);
  const mayPassOver = input.state.durability.inForce !== null && recruit.waitLsn === null;
  const better = eligible
    .filter((candidate) => mayPassOver && (usual === undefined || bySuitability(input, recruit, candidate, usual) < 0))
    .sort((a, b) => bySuitability(input, recruit, a, b) || byRank(input, a, b));
  const chosen = better.find((candidate) => shortfall(admitted, requirement, candidate) === 0) ?? usual;
  if (chosen !== undefined) return choiceOf(chosen, `Node ${name} has more WAL, but no further acknowledged commit.`);
  const why = `${name} has the best position but ${whyIneligible(input, first)}`;
  const consent = howToAcceptFirst(input, [first]);
  return {
    why: consent === "" ? `${why}; ${remedyFor(first)} or allow data loss` : `${why}; ${remedyFor(first)}${consent}`,
  };
}

/**
 * Returns the last primary if it has come back intact while the set relies on no standby. It then keeps its role, although a standby
 * may be level with it. After an adoption, only this node has the inherited list and the standbys that are no members yet, so any
 * other primary would keep fewer copies of each commit.
 */
function loneKeeper(input: LeaderInput, recruit: Recruit, ballot: Ballot, first: Candidate): Candidate | undefined {
  const { state } = input;
  if (state.durability.acks > 0 || recruit.target !== null || recruit.reason === "operator") return undefined;
  const last = ballot.candidates.find(({ node }) => node === ballot.admitted.lastPrimary);
  if (last === undefined || last.hasLostWal || last.report.damagedUpTo !== undefined) return undefined;
  const hasFailed = unopenedPromotions(state).some(({ holder }) => holder === last.node);
  const isFit = isElectable(last.member) && !hasFailed && ownHandicapOf(input, last.member) === "fit";
  return isFit && comparePoints(last, first) === 0 ? last : undefined;
}

/** Advises the candidate with the most WAL among those that only their collations rule out. */
function howToAcceptFirst(input: LeaderInput, candidates: readonly Candidate[]): string {
  const sound = candidates.filter(({ report }) => report.dataCheck === undefined).sort((a, b) => byRank(input, a, b));
  return howToAcceptOrder(
    input,
    sound.map(({ member }) => member),
  );
}

function remedyFor({ member, report }: Candidate): string {
  const { tags } = member;
  if (isElectable(member)) return report.dataCheck === "pending" ? "wait" : "bring back a node that has its WAL";
  return tags.nofailover ? `remove the ${tags.delayed ? "delay" : "tag"}` : "end the maintenance";
}

/** Asynchronous mode: the best eligible position wins, unless its node is unlikely to serve. */
function chooseInAsyncMode(input: LeaderInput, recruit: Recruit, ballot: Ballot, mayCatchUp: MayCatchUp): Choice {
  const { candidates, eligible } = ballot;
  if (eligible.length === 0) {
    const reasons = candidates
      .map((candidate) => `${candidate.member.name} ${whyIneligible(input, candidate)}`)
      .join(", ");
    return { why: `no node that reported can be promoted: ${reasons}${howToAcceptFirst(input, candidates)}` };
  }
  const isForced = ({ id }: Member) => recruit.allowDataLoss && id === recruit.target;
  const caughtUp = eligible.filter(
    (candidate) => hasShutdownCheckpoint(recruit, candidate) || isForced(candidate.member),
  );
  const shortlist = { ...ballot, eligible: caughtUp.length > 0 ? caughtUp : eligible };
  const first = preferred(input, recruit, shortlist.eligible);
  const reachable = insteadOfUnreachable(input, recruit, shortlist, first);
  if (reachable !== null) return reachable;
  const untried = afterFailedPromotions(input, recruit, shortlist, first);
  const chosen = untried ?? healthierCandidate(input, recruit, shortlist, first, mayCatchUp) ?? first;
  const flaw = untried === null ? "a problem that doctor reports" : "was promoted twice and never became writable";
  return { chosen, remark: chosen === first ? "" : `Node ${first.member.name} has more WAL, but ${flaw}.` };
}

/**
 * A primary that is replaced because nobody can connect to it soon reports the best position, since its shutdown has written
 * WAL. Chooses a standby that has every commit instead, or waits for one while the WAL is being handed over.
 */
function insteadOfUnreachable(
  input: LeaderInput,
  recruit: Recruit,
  { admitted, eligible }: Ballot,
  first: Candidate,
): Choice | null {
  const { state, now, phaseSinceMs } = input;
  // The leader's rows "stranded" and "unreachable" begin with this reason and a target, although the primary does renew.
  if (recruit.reason !== "not-renewed" || recruit.target === null) return null;
  if (first.member.id !== state.lastGranted?.holder) return null;
  const complete = eligible.filter((candidate) => candidate !== first && hasEveryCommit(admitted, candidate));
  if (complete.length > 0) return { chosen: preferred(input, recruit, complete), remark: "" };
  const limitMs = Math.max(holderWaitMs(state.leaseMs), input.gossip.get(first.member.id)?.gossip.crashWaitMs ?? 0);
  if (now - Math.max(phaseSinceMs, lastAdvanceMs(state, input.gossip)) > limitMs) return null;
  return { why: `waiting for a standby to fetch the last commits of ${first.member.name}` };
}

/**
 * Replaces a best candidate that was promoted twice in a row without becoming writable. The cause, such as a full disk,
 * would recur and leave the cluster without a primary. Returns the next best node with the same history, unless it is
 * too far behind.
 */
function afterFailedPromotions(
  input: LeaderInput,
  recruit: Recruit,
  { admitted, eligible }: Ballot,
  first: Candidate,
): Candidate | null {
  const lastTwo = input.state.promotions.slice(-2);
  const hasFailedTwice = lastTwo.every(({ holder, forkLsn }) => holder === first.member.id && forkLsn === null);
  const others = eligible.filter((candidate) => candidate !== first && tokensEqual(candidate.token, first.token));
  if (lastTwo.length < 2 || !hasFailedTwice || others.length === 0 || isForHolderOnly(input.state, recruit))
    return null;
  const next = preferred(input, recruit, others);
  return isWithinLag(input, recruit, admitted, first, next) ? next : null;
}

/**
 * Finds a healthier node to promote if `first` would make a poor primary (`handicap.ts`). It must be within the lag
 * limit. If any candidate is known to have every commit, the replacement must have them too. It may lack them only while
 * it would get time to fetch them.
 */
function healthierCandidate(
  input: LeaderInput,
  recruit: Recruit,
  { admitted, eligible }: Ballot,
  first: Candidate,
  mayCatchUp: MayCatchUp,
): Candidate | null {
  if (first.member.id === recruit.target) return null;
  const mayLoseCommits = !eligible.some((candidate) => hasEveryCommit(admitted, candidate));
  const fitter = eligible.filter(
    (candidate) =>
      byFitness(input, candidate, first, handicapWorthLossOf) < 0 &&
      compareHandicaps(handicapWorthLossOf(input, candidate.member), handicapWorthLossOf(input, first.member)) < 0 &&
      tokensEqual(candidate.token, first.token) &&
      isWithinLag(input, recruit, admitted, first, candidate) &&
      (mayLoseCommits || hasEveryCommit(admitted, candidate) || mayCatchUp(candidate)),
  );
  return fitter.sort((a, b) => byFitness(input, a, b, handicapWorthLossOf) || byRank(input, a, b))[0] ?? null;
}
