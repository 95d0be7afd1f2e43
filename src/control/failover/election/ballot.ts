/** Who takes part in an election, and whether the evidence suffices for the best of them. */

import type { NodeId } from "../../../raft/types.js";
import { canSync, hasSet, neededPositions } from "../../durability/rules.js";
import { continuesOrigin } from "../../standby-cluster/origin.js";
import type { ControlState } from "../../state/control-state.js";
import type { Member } from "../../state/member.js";
import type { Recruit } from "../../state/promotion.js";
import {
  isElectable,
  isForHolderOnly,
  isOperatorsTarget,
  majorityOf,
  memberById,
  nodeName,
  unopenedPromotions,
  whyNotElectable,
} from "../../state/queries.js";
import { collationDifference, sortsDifferently } from "../collations.js";
import type { LeaderInput } from "../decisions.js";
import { dataVoters, electors } from "../presence.js";
import { isReserve } from "../quorum/sync-set.js";
import { type Admitted, type Candidate, candidatesAmong, highest, type Point } from "./evidence.js";
import { type Requirement, shortfall, vouches } from "./suffice.js";

export interface Ballot {
  readonly admitted: Admitted;
  readonly requirement: Requirement;
  /** Why the evidence does not suffice, or null. */
  readonly shortfall: string | null;
  /** The nodes that do not count, with the reasons. */
  readonly absent: string;
  /** True if an operator has accepted the shortfall. Only quorum mode has a guarantee to waive. */
  readonly isWaived: boolean;
  /**
   * The nodes that take part. In quorum mode, these include the standbys that may win from outside the set,
   * or all data voters if the guarantee is waived.
   */
  readonly contenders: readonly Member[];
  /** The contenders that have reported a position, narrowed by `withOrigin`. */
  readonly candidates: readonly Candidate[];
  /** The candidates that may be promoted. */
  readonly eligible: readonly Candidate[];
}

/**
 * A member can usually fetch the WAL that only a node outside the set has. It cannot once a failed promotion has moved it to a
 * timeline of its own, so the other node may then win. As with a reserve, its position does not count towards N - k.
 */
export function ballotOf(input: LeaderInput, recruit: Recruit, admitted: Admitted): Ballot {
  const { state } = input;
  const usual = ballotWith((member) => isReserve(state, member), input, recruit, admitted);
  const hasFailedPromotion = hasSet(state.durability) && unopenedPromotions(state).length > 0;
  if (usual.shortfall === null || usual.isWaived || !hasFailedPromotion) return usual;
  const wider = ballotWith(canSync, input, recruit, admitted);
  return wider.shortfall === null ? wider : usual;
}

function ballotWith(
  mayWinFromOutside: (member: Member) => boolean,
  input: LeaderInput,
  recruit: Recruit,
  admitted: Admitted,
): Ballot {
  const { state } = input;
  const electorate = electors(input);
  const outsiders = dataVoters(input).filter((member) => !electorate.includes(member));
  const regular = [...electorate, ...outsiders.filter(mayWinFromOutside)];
  const reported = candidatesAmong(admitted, regular);
  const continuing = withOrigin(state, recruit, reported);
  const counting = continuing.length > 0 ? continuing : reported;
  const counted = hasSet(state.durability)
    ? countSet(state, admitted, counting)
    : countVoters(input, recruit, admitted, counting);
  const isWaived = counted.shortfall !== null && hasSet(state.durability) && recruit.allowDataLoss;
  const contenders = isWaived ? [...electorate, ...outsiders] : regular;
  const candidates = isWaived
    ? withOrigin(state, recruit, candidatesAmong(admitted, contenders.filter(isElectable)))
    : continuing;
  const electable = candidates.filter(({ member }) => isElectable(member));
  const usable = electable.filter((candidate) => hasUsableData(recruit, candidate, electable));
  const eligible = usable.filter((candidate) => hasUsableIndexes(input, recruit, candidate, usable));
  return { ...counted, admitted, isWaived, contenders, candidates, eligible };
}

/**
 * Whether the candidate's data files allow its promotion. Accepting a loss ends the wait for their check. Files that are ahead
 * of the WAL can show wrong rows, so that node must also be named, or be the only choice. PostgreSQL cannot promote a standby
 * before its minimum recovery point.
 */
function hasUsableData(recruit: Recruit, { node, report }: Candidate, rivals: readonly Candidate[]): boolean {
  if (report.dataCheck === undefined) return true;
  if (!recruit.allowDataLoss) return false;
  if (report.dataCheck === "pending") return true;
  const isOnlyChoice = rivals.every(({ report: { dataCheck } }) => dataCheck === "ahead" || dataCheck === "short");
  return report.damagedUpTo === undefined && (recruit.target === node || isOnlyChoice);
}

/**
 * Whether the candidate's collations allow its promotion. One that sorts text differently must be named by an operator. Only the
 * last primary needs no consent if all candidates differ, as after an upgrade of all machines: a server without standbys would
 * start again too.
 */
function hasUsableIndexes(
  input: LeaderInput,
  recruit: Recruit,
  { node }: Candidate,
  rivals: readonly Candidate[],
): boolean {
  const { state } = input;
  if (!sortsDifferently(input, node) || (recruit.target === node && isOperatorsTarget(state, recruit))) return true;
  const lastOpened = state.promotions.findLast(({ hasOpened }) => hasOpened) ?? state.lastGranted;
  if (node !== lastOpened?.holder) return false;
  return isForHolderOnly(state, recruit) || rivals.every((rival) => sortsDifferently(input, rival.node));
}

/** Says why a candidate is not eligible. The text follows its name. */
export function whyIneligible(input: LeaderInput, { member, report }: Candidate): string {
  const data =
    report.dataCheck === "pending" ? "is checking its data files" : "has data files that are ahead of its WAL";
  return whyNotElectable(member) ?? (report.dataCheck ? null : collationDifference(input, member.id)) ?? data;
}

/**
 * In a former standby cluster, narrows an election to the nodes that have the WAL on which that cluster was promoted.
 * Positions without a marker rank by LSN alone, which would favor a node that followed an abandoned timeline further. After
 * a planned promotion the result can be empty, and the election then waits.
 */
export function withOrigin<T extends Pick<Candidate, "member" | "report">>(
  state: ControlState,
  recruit: Recruit,
  found: readonly T[],
): readonly T[] {
  const { origin } = state;
  if (origin === undefined) return found;
  const complete = found.filter(({ member, report }) => continuesOrigin(state, origin, member.id, report));
  return complete.length > 0 || (origin.planned && !recruit.allowDataLoss) ? complete : found;
}

type Count = Pick<Ballot, "requirement" | "shortfall" | "absent">;

/** Quorum mode needs N - k members of the set. */
function countSet(state: ControlState, admitted: Admitted, candidates: readonly Candidate[]): Count {
  const requirement = { members: state.durability.members, needed: neededPositions(state.durability) };
  const best = highest(candidates);
  const missing = shortfall(admitted, requirement, best);
  const absent = describeAbsent(state, admitted, requirement, best);
  const { lastPrimary } = admitted;
  const isAsked = lastPrimary !== null && !candidates.some(({ node }) => node === lastPrimary);
  const alone = isAsked ? `, or ${nodeName(state, lastPrimary)} alone, the last primary` : "";
  const why = `to keep every acknowledged commit, a failover would need ${missing} more of ${absent}${alone}`;
  return { requirement, absent, shortfall: missing === 0 ? null : why };
}

/**
 * Asynchronous mode guarantees nothing, but asks a majority, so as not to overlook a standby that has much more. Any answer
 * counts, and so does a ceiling that the winner has reached.
 */
function countVoters(
  input: LeaderInput,
  recruit: Recruit,
  admitted: Admitted,
  candidates: readonly Candidate[],
): Count {
  const { state, now, phaseSinceMs } = input;
  const voters = dataVoters(input).map(({ id }) => id);
  const members = voters.filter((id) => !admitted.answered.includes(id));
  const majority = neededVoters(input);
  const requirement = { members, needed: majority - (voters.length - members.length) };
  // Ignore a standby that cannot be promoted. Another node will be chosen, so the other reports still matter.
  const best = highest(candidates.filter(({ member }) => isElectable(member))) ?? highest(candidates);
  const missing = shortfall(admitted, requirement, best);
  const unplaced = voters.filter((id) => !candidates.some(({ node }) => node === id));
  const absent = describeAbsent(state, admitted, { ...requirement, members: unplaced }, best);
  if (best === undefined) {
    return { requirement, absent, shortfall: `no data node has reported its position yet; waiting for ${absent}` };
  }
  const isAccepted = recruit.allowDataLoss && now - phaseSinceMs > state.leaseMs;
  const why = `${majority - missing} of ${majority} needed data nodes have answered; waiting for ${absent}`;
  return { requirement, absent, shortfall: missing === 0 || isAccepted ? null : why };
}

/** The number of data nodes that, together with the witnesses, make a majority of the voters. */
function neededVoters(input: LeaderInput): number {
  const of = (voters: readonly NodeId[]) => {
    const data = voters.filter((id) => memberById(input.state, id)?.kind === "data").length;
    return majorityOf(voters.length) - (voters.length - data);
  };
  return Math.max(of(input.raft.voters), of(input.raft.votersOutgoing));
}

/** Lists the members that do not vouch for the point. It includes IDs in the set that are no longer members. */
function describeAbsent(
  state: ControlState,
  admitted: Admitted,
  { members }: Requirement,
  point: Point | undefined,
): string {
  const names = members
    .filter((id) => !vouches(admitted, id, point))
    .map((id) => {
      const remark = memberById(state, id) === undefined ? "removed" : admitted.remarks.get(id);
      return remark === undefined ? nodeName(state, id) : `${nodeName(state, id)} (${remark})`;
    });
  return names.length === 0 ? "other nodes" : names.join(", ");
}
