/**
 * Chooses the node to promote once enough nodes have reported. A reported position is frozen, because its node has
 * pledged and no longer follows a primary.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet } from "../durability/rules.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import type { Loss } from "../state/promotion.js";
import {
  byPreference,
  describeUnelectable,
  isElectable,
  memberById,
  unopenedPromotions,
  whyNotElectable,
} from "../state/queries.js";
import { compareLsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";
import { judgeCrash, lastCommitOf } from "./crash-wait.js";
import type { LeaderInput } from "./decisions.js";
import { handicapOf, handicapWorthLossOf } from "./handicap.js";
import { judgeLag, type LagVerdict, type PrimaryEnd, primaryEnd, sharedUpTo } from "./lag.js";
import { holderWaitMs } from "./lease.js";
import { estimateLoss, nothingLost } from "./lineage/loss.js";
import {
  type Candidate,
  comparePositions,
  dataVoters,
  electors,
  hasAllKnown,
  hasReached,
  heardWithin,
  isActive,
  type Position,
  positionOf,
  positionsOf,
  provenReport,
  type Recruit,
} from "./positions.js";
import { isReserve } from "./quorum/sync-set.js";
import { absent, holderAfterRestart, isBeyondCompare, stragglers, tooFew } from "./sufficiency.js";
import { hasFinalOffer } from "./wal-handover.js";

export type Election =
  | { readonly ready: true; readonly best: Candidate; readonly text: string; readonly loss: Loss | undefined }
  | { readonly ready: false; readonly why: string };

/** The timeout for a planned step. */
export function plannedLimitMs(leaseMs: Millis): Millis {
  return Math.max(2 * leaseMs, 10_000);
}

type Choice = { readonly ready: false; readonly why: string } | { readonly best: Candidate; readonly text: string };

export function elect(input: LeaderInput, recruit: Recruit): Election {
  const choice = decide(input, recruit);
  if ("ready" in choice) return choice;
  const crash = judgeCrash(input, recruit, choice.best);
  if (crash.waits) return { ready: false, why: crash.why };
  const text = crash.remark === "" ? choice.text : `${choice.text} ${crash.remark}`;
  return { ready: true, best: choice.best, text, loss: lossBy(input, recruit, choice.best) };
}

function decide(input: LeaderInput, recruit: Recruit): Choice {
  const electorate = electors(input);
  const found = positionsOf(input, electorate);
  const missing = tooFew(input, found);
  if (missing !== null) return acceptsLoss(input, recruit) ? electWithLoss(input, recruit, missing) : notYet(missing);
  const contenders = [...electorate, ...reserves(input)];
  const fit = found.filter(({ member }) => handicapOf(input, member) === 0);
  const late = isBeyondCompare(input, contenders, fit) ? null : stragglers(input, contenders);
  const why = holderAfterRestart(input, recruit, found) ?? late ?? plannedTarget(input, recruit);
  if (why !== null) return notYet(why);
  const complete = withOrigin(input.state, recruit, found);
  if (complete.length === 0) return notYet("no node that reported has the last WAL of the cluster that handed over");
  return hasSet(input.state.durability) ? electOfSet(input, recruit, found) : choose(input, recruit, complete);
}

function reserves(input: LeaderInput): readonly Member[] {
  return dataVoters(input).filter((member) => isReserve(input.state, member));
}

function notYet(why: string): Choice & { readonly ready: false } {
  return { ready: false, why };
}

/** Only quorum mode has a guarantee for an operator to waive. */
function acceptsLoss(input: LeaderInput, recruit: Recruit): boolean {
  return hasSet(input.state.durability) && recruit.allowDataLoss;
}

/**
 * With the operator's consent, chooses the best available position, even outside the set. History records the possible
 * loss.
 */
function electWithLoss(input: LeaderInput, recruit: Recruit, missing: string): Choice {
  const inSet = electors(input);
  const everybody = [...inSet, ...dataVoters(input).filter((member) => !inSet.includes(member))];
  const electable = positionsOf(input, everybody).filter(({ member }) => isElectable(member));
  if (electable.length === 0) return notYet(`no node that can be promoted has reported; ${missing}`);
  const why = stragglers(input, everybody);
  if (why !== null) return notYet(why);
  const best = preferred(input, recruit, withOrigin(input.state, recruit, electable));
  const loss = `An operator accepted the loss of acknowledged commits that only ${absent(input)} may have.`;
  return { best, text: describeChoice(input, recruit, best, electable, loss) };
}

/** Ranks candidates by their proven positions. History and the log still record whose WAL the chosen node continues. */
function electOfSet(input: LeaderInput, recruit: Recruit, found: readonly Candidate[]): Choice {
  const all = withOrigin(input.state, recruit, [...found, ...positionsOf(input, reserves(input))]);
  const proven = all.map(({ member, report }) => ({ member, report: provenReport(input, found, report) }));
  const isProvenBest = ({ report }: Candidate) => {
    const notAhead = found.filter((other) => comparePositions(other.report, report) <= 0);
    return tooFew(input, notAhead) === null;
  };
  const choice = chooseOfSet(input, recruit, proven, isProvenBest);
  if ("ready" in choice) return choice;
  const own = all.find(({ member }) => member.id === choice.best.member.id);
  return { ...choice, best: own ?? choice.best };
}

/**
 * Chooses a node that is certain to hold every commit: the best of all, or one for which `isProvenBest` finds that the
 * nodes that are not ahead of it would have sufficed for an election. The lag limit does not apply.
 */
function chooseOfSet(
  input: LeaderInput,
  recruit: Recruit,
  found: readonly Candidate[],
  isProvenBest: (candidate: Candidate) => boolean,
): Choice {
  const electable = found.filter(({ member }) => isElectable(member));
  const first = best(found);
  const waiting = shutdownNotReplayed(input, recruit, [first]);
  if (waiting !== null) return notYet(waiting);
  if (recruit.allowDataLoss && electable.length > 0) {
    const chosen = preferred(input, recruit, electable);
    const isBehind = comparePositions(chosen.report, first.report) < 0;
    const loss = isBehind ? `An operator accepted the loss of commits that ${first.member.name} has.` : "";
    return { best: chosen, text: describeChoice(input, recruit, chosen, found, loss) };
  }
  const level = electable.filter(({ report }) => comparePositions(report, first.report) === 0);
  const usual = level.length === 0 ? undefined : preferred(input, recruit, level);
  const mayPassOver = input.state.durability.inForce !== null && recruit.waitLsn === null;
  const isBetter = (one: Candidate) => usual === undefined || bySuitability(input, recruit, one, usual) < 0;
  const better = mayPassOver ? electable.filter(isBetter) : [];
  const ranked = better.sort((a, b) => bySuitability(input, recruit, a, b) || byRank(input, a, b));
  const chosen = ranked.find(isProvenBest) ?? usual;
  if (chosen === undefined) {
    const { member } = first;
    const remedy = member.tags.nofailover
      ? `remove the ${member.tags.delayed ? "delay" : "tag"}`
      : "end the maintenance";
    return notYet(`${member.name} has the best position but ${whyNotElectable(member)}; ${remedy} or allow data loss`);
  }
  const isBehind = comparePositions(chosen.report, first.report) < 0;
  const remark = isBehind ? `Node ${first.member.name} has more WAL, but no further acknowledged commit.` : "";
  return { best: chosen, text: describeChoice(input, recruit, chosen, found, remark) };
}

/** Orders nodes by their prospects as the primary, whatever their positions. One failed promotion is forgiven. */
function bySuitability(input: LeaderInput, recruit: Recruit, a: Candidate, b: Candidate): number {
  const isTarget = ({ member }: Candidate) => Number(member.id === recruit.target);
  const isDeposed = ({ member }: Candidate) =>
    Number(recruit.reason === "operator" && member.id === input.state.lastGranted?.holder);
  const failures = ({ member }: Candidate) => {
    const count = unopenedPromotions(input.state).filter(({ holder }) => holder === member.id).length;
    return Math.max(0, count - 1);
  };
  const byHandicap = handicapOf(input, a.member) - handicapOf(input, b.member);
  return isTarget(b) - isTarget(a) || isDeposed(a) - isDeposed(b) || failures(a) - failures(b) || byHandicap;
}

/** Nodes take turns: the one whose last failed promotion is oldest goes first. */
function byFitness(
  input: LeaderInput,
  { member: a }: Candidate,
  { member: b }: Candidate,
  handicap = handicapOf,
): number {
  const failed = unopenedPromotions(input.state).map(({ holder }) => holder);
  return failed.lastIndexOf(a.id) - failed.lastIndexOf(b.id) || handicap(input, a) - handicap(input, b);
}

function byRank(input: LeaderInput, a: Candidate, b: Candidate): number {
  return (
    comparePositions(b.report, a.report) || byFitness(input, a, b) || byPreference(input.state, a.member, b.member)
  );
}

function best(found: readonly Candidate[]): Candidate {
  return found.reduce((a, b) => (comparePositions(b.report, a.report) > 0 ? b : a));
}

/** The old primary was restarted during a pause. No other node is promoted while the pause lasts. */
function isForHolderOnly({ state }: LeaderInput, { reason, target }: Recruit): boolean {
  return state.paused && reason === "released" && target !== null;
}

function plannedTarget(input: LeaderInput, recruit: Recruit): string | null {
  const target = recruit.target === null ? undefined : memberById(input.state, recruit.target);
  if (target === undefined || positionOf(input, target.id) !== null) return null;
  if (isForHolderOnly(input, recruit))
    return `automatic failover is paused; waiting for ${target.name}, the last primary`;
  if (recruit.reason !== "switchover" || input.now - input.phaseSinceMs > plannedLimitMs(input.state.leaseMs)) {
    return null;
  }
  if (!isElectable(target) || !isThere(input, target.id) || input.reports.has(target.id)) return null;
  return `waiting for ${target.name}, the target of the switchover`;
}

/** The leader resets its record of active peers every election timeout, so all peers briefly appear inactive. */
function isThere(input: LeaderInput, id: NodeId): boolean {
  return isActive(input, id) || heardWithin(input, id, input.state.leaseMs);
}

function choose(input: LeaderInput, recruit: Recruit, found: readonly Candidate[]): Choice {
  const electable = found.filter(({ member }) => isElectable(member));
  if (electable.length === 0) {
    return notYet(`no node that reported can be promoted: ${describeUnelectable(found.map(({ member }) => member))}`);
  }
  const waiting = shutdownNotReplayed(input, recruit, electable);
  if (waiting !== null) return notYet(waiting);
  const isForced = ({ id }: Member) => recruit.allowDataLoss && id === recruit.target;
  const complete = electable.filter(({ member, report }) => isComplete(recruit, report) || isForced(member));
  const eligible = complete.length > 0 ? complete : electable;
  const first = preferred(input, recruit, eligible);
  const untried = insteadOf(input, recruit, first, eligible);
  const chosen = untried ?? fitterThan(input, recruit, first, eligible) ?? first;
  const lag = lagOf(input, recruit, chosen);
  if (lag.tooFar && !recruit.allowDataLoss) return notYet(`the best node, ${chosen.member.name}, ${lag.text}`);
  const behind = lag.text === "" ? "" : `It ${lag.text}.`;
  const flaw = untried === null ? "a problem that doctor reports" : "was promoted twice and never became writable";
  const passedOver = chosen === first ? "" : `Node ${first.member.name} has more WAL, but ${flaw}.`;
  return { best: chosen, text: describeChoice(input, recruit, chosen, found, behind, passedOver) };
}

/**
 * Replaces a best candidate that was promoted twice in a row without becoming writable. The cause, such as a full disk,
 * would recur and leave the cluster without a primary. Returns the next best node with the same history, unless it is
 * too far behind.
 */
function insteadOf(
  input: LeaderInput,
  recruit: Recruit,
  first: Candidate,
  eligible: readonly Candidate[],
): Candidate | null {
  const lastTwo = input.state.promotions.slice(-2);
  const isInVain = lastTwo.every(({ holder, forkLsn }) => holder === first.member.id && forkLsn === null);
  const others = eligible.filter((one) => one !== first && tokensEqual(one.report.token, first.report.token));
  if (lastTwo.length < 2 || !isInVain || others.length === 0 || isForHolderOnly(input, recruit)) return null;
  const next = preferred(input, recruit, others);
  return isWithinLag(input, recruit, first, next) ? next : null;
}

/** Replaces a best candidate that has a handicap, but never gives up commits that a surviving primary has. */
function fitterThan(
  input: LeaderInput,
  recruit: Recruit,
  first: Candidate,
  eligible: readonly Candidate[],
): Candidate | null {
  if (first.member.id === recruit.target || eligible.some((one) => hasAllKnown(input, one))) return null;
  const fitter = eligible.filter(
    (one) =>
      byFitness(input, one, first, handicapWorthLossOf) < 0 &&
      handicapWorthLossOf(input, one.member) < handicapWorthLossOf(input, first.member) &&
      tokensEqual(one.report.token, first.report.token) &&
      isWithinLag(input, recruit, first, one),
  );
  return fitter.sort((a, b) => byFitness(input, a, b, handicapWorthLossOf) || byRank(input, a, b))[0] ?? null;
}

function isWithinLag(input: LeaderInput, recruit: Recruit, first: Candidate, next: Candidate): boolean {
  const end = endOf(input, recruit);
  // The WAL that only `first` has may hold commits that the old primary never reported.
  const isTooFar = judgeLag(input, { ...end, lsn: first.report.lsn }, next.report.lsn).tooFar;
  return !isTooFar && !lagOf(input, recruit, next, end).tooFar;
}

/**
 * Whether the node has the old primary's WAL up to its shutdown checkpoint. An LSN from another history proves nothing.
 */
function isComplete({ waitLsn, from }: Recruit, report: Position): boolean {
  return waitLsn === null || hasReached(report, from, waitLsn);
}

function shutdownNotReplayed(input: LeaderInput, recruit: Recruit, found: readonly Candidate[]): string | null {
  if (found.some(({ report }) => isComplete(recruit, report))) return null;
  if (input.now - input.phaseSinceMs > holderWaitMs(input.state.leaseMs)) return null;
  return `no node has replayed ${recruit.waitLsn}, where the old primary shut down`;
}

function preferred(input: LeaderInput, recruit: Recruit, eligible: readonly Candidate[]): Candidate {
  const ranked = [...eligible].sort((a, b) => byRank(input, a, b));
  const first = ranked[0] as Candidate;
  const target = ranked.find(({ member }) => member.id === recruit.target);
  if (target === undefined) return first;
  return recruit.allowDataLoss || comparePositions(target.report, first.report) === 0 ? target : first;
}

/** Returns how much of the old primary's WAL is lost up to its last known commit, or undefined if there was no primary. */
function lossBy(input: LeaderInput, recruit: Recruit, chosen: Candidate): Loss | undefined {
  if (input.state.lastGranted === null) return undefined;
  if (lacksNothing(input, chosen)) return nothingLost;
  const end = endOf(input, recruit);
  return estimateLoss(end.lsn, sharedUpTo(input.state, end, chosen.report));
}

function lagOf(input: LeaderInput, recruit: Recruit, chosen: Candidate, end = endOf(input, recruit)): LagVerdict {
  if (input.state.lastGranted === null || lacksNothing(input, chosen)) return { tooFar: false, text: "" };
  return judgeLag(input, end, sharedUpTo(input.state, end, chosen.report));
}

function lacksNothing(input: LeaderInput, candidate: Candidate): boolean {
  return hasAllKnown(input, candidate) || hasFinalOffer(input, candidate);
}

function endOf(input: LeaderInput, recruit: Recruit): PrimaryEnd {
  const heardOf = positionsOf(input, dataVoters(input)).map(({ report }) => report.lastPrimaryLsn);
  return primaryEnd(input, heardOf, [recruit.waitLsn, lastCommitOf(input)]);
}

/** The preceding `begin` entry gives the reason for the failover. Each remark is a sentence, or empty. */
function describeChoice(
  { state }: LeaderInput,
  recruit: Recruit,
  { member, report }: Candidate,
  compared: readonly Candidate[],
  ...remarks: readonly string[]
): string {
  const isNewest = compared.length > 1 && comparePositions(report, best(compared).report) >= 0;
  const merit = isNewest ? ", which has the most recent data of the available nodes" : "";
  const target =
    recruit.target === null || recruit.target === member.id ? undefined : memberById(state, recruit.target);
  const passedOver = target === undefined ? "" : `The requested node ${target.name} has not received all WAL.`;
  return [`Promoting node ${member.name}${merit}.`, ...remarks, passedOver].filter((text) => text !== "").join(" ");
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
