/**
 * Step 1 of an election: turns reports and gossip into evidence. Every check of freshness, generation and lost WAL is
 * here, and no later step reads what a node says about its WAL. docs/internals/election.md has the argument.
 *
 * A standby that has replayed all its WAL reports a position, which makes it a candidate and is also its ceiling. One that is
 * still replaying gossips a *bound*, the end of its WAL files, which is only a ceiling.
 */

import type { NodeId } from "../../../raft/types.js";
import { predatesGeneration } from "../../generation/rules.js";
import type { Gossip } from "../../peers/gossip.js";
import { isBehind } from "../../peers/heard.js";
import { continuesOrigin } from "../../standby-cluster/origin.js";
import type { ControlState } from "../../state/control-state.js";
import type { Member } from "../../state/member.js";
import type { Position, Promotion } from "../../state/promotion.js";
import { lastFollowable, memberById, promotionOf } from "../../state/queries.js";
import { compareLsn, type Lsn } from "../../values/lsn.js";
import { compareMarkers, compareTokens, newerToken, tokensEqual } from "../../values/token.js";
import type { LeaderInput } from "../decisions.js";
import { holderWaitMs } from "../lease.js";
import { endsBeforeSuccessor } from "../lineage/lineage.js";
import { electors, hasPrimaryExited, heardWithin } from "../presence.js";
import { lastCommitOf, walOfferOf } from "../wal-handover.js";
import { type Admitted, type Candidate, type Ceiling, comparePoints, highest, type Point } from "./evidence.js";

/** Where a node says that its WAL ends. */
interface Claim extends Point {
  readonly node: NodeId;
  readonly timeline: number;
  /** Null for a bound or an offer. */
  readonly report: Position | null;
  /** True if the node's server has restarted, and has only its files to go by. */
  readonly isUnverified?: boolean;
}

/** What becomes of a claim. A claim without a ceiling does not count towards the election. */
interface Verdict {
  readonly ceiling: Point | null;
  readonly remark: string | null;
  readonly hasLostWal?: true;
}

export function admit(input: LeaderInput): Admitted {
  const { state } = input;
  const members = state.members.filter(({ kind }) => kind === "data");
  const claims = members.flatMap(({ id }) => claimOf(input, id) ?? []);
  const answers = [...claims, ...stoppedClaims(input, claims)];
  const ends = endsOfLastPrimary(input, claims);
  const ceilings = [...ends.ceilings];
  const candidates: Candidate[] = [];
  const remarks = new Map<NodeId, string>();
  for (const member of members) {
    const node = member.id;
    const claim = claims.find((one) => one.node === node);
    const verdict = claim === undefined ? withoutClaim(input, node) : judge(input, claim, claims, answers);
    if (verdict.remark !== null) remarks.set(node, verdict.remark);
    if (verdict.ceiling !== null) ceilings.push(ceilingAt(node, verdict.ceiling));
    if (claim?.report) {
      const { token, lsn, report } = claim;
      candidates.push({ kind: "position", node, token, lsn, member, report, hasLostWal: verdict.hasLostWal === true });
    }
  }
  const hasAnswered = ({ id }: Member) => candidates.some(({ node }) => node === id) || isExcused(input, id);
  return {
    evidence: [...candidates, ...ceilings].map((one) => withoutUnopened(state, ceilings, one)),
    lastPrimary: state.lastGranted?.holder ?? null,
    walEnd: ends.walEnd,
    answered: members.filter(hasAnswered).map(({ id }) => id),
    remarks,
  };
}

function ceilingAt(node: NodeId, { token, lsn }: Point): Ceiling {
  return { kind: "ceiling", node, token, lsn };
}

// Freshness and generation

/**
 * The node's position, or else its bound. The leader keeps only the reports of the current election, and a node reports
 * only after its pledge. A bound names its election.
 */
function claimOf({ state, reports, gossip }: LeaderInput, node: NodeId): Claim | null {
  const answer = reports.get(node);
  const report = answer?.kind === "position" ? answer : null;
  const bound = gossip.get(node)?.walBound;
  const stated = report ?? (bound !== undefined && tokensEqual(bound.election, state.current) ? bound : null);
  if (stated === null || predatesGeneration(state, stated.token)) return null;
  const { token, timeline, lsn } = stated;
  return { node, token, timeline, lsn, report, isUnverified: stated.isUnverified === true };
}

/** What the agents of stopped servers find in their WAL files. That can contradict another node, but is no ceiling. */
function stoppedClaims(input: LeaderInput, claims: readonly Claim[]): Claim[] {
  const { state, gossip } = input;
  return [...gossip].flatMap(([node, { gossip: heard }]) => {
    if (heard.state !== "stopped" || claims.some((claim) => claim.node === node)) return [];
    const offer = node === state.lastGranted?.holder ? walOfferOf(input) : null;
    const read = tokensEqual(heard.stoppedAt?.election ?? null, state.current) ? heard.stoppedAt : undefined;
    const end = offer?.isFinal === true ? { ...offer, lsn: offer.endLsn } : read;
    if (end === undefined || memberById(state, node) === undefined || predatesGeneration(state, end.token)) return [];
    return { node, token: end.token, timeline: end.timeline, lsn: end.lsn, report: null };
  });
}

function withoutClaim({ reports }: LeaderInput, node: NodeId): Verdict {
  const report = reports.get(node);
  // A rejoining node has no ceiling, because it may have discarded WAL that it confirmed.
  return {
    ceiling: null,
    remark: report?.kind === "unable" ? report.why : report?.kind === "rejoining" ? "rejoining" : null,
  };
}

/** A server that is down or hangs may soon report more WAL than the others, so it is waited for, but not for long. */
function isExcused(input: LeaderInput, node: NodeId): boolean {
  const { leaseMs } = input.state;
  const kind = input.reports.get(node)?.kind;
  const isStuck = kind === "unable" || (kind === undefined && heardWithin(input, node, leaseMs));
  return kind === "rejoining" || (isStuck && input.now - input.phaseSinceMs > holderWaitMs(leaseMs));
}

// Lost and damaged WAL

/**
 * Enforces invariant quorum-keeps-commits.
 * @param answers the claims, and those of stopped servers
 */
function judge(input: LeaderInput, claim: Claim, claims: readonly Claim[], answers: readonly Claim[]): Verdict {
  const { state } = input;
  const { report } = claim;
  // A bound comes from a standby's files or, from a holder that has not opened, from its agent's memory.
  const isOwnWal = report !== null && hasWritten(state, claim);
  // A standby's minimum recovery point says how much it has lost, but a primary's pages do not.
  const isBehindPages = report?.dataCheck === "ahead";
  if (isBehindPages || isBehindItself(input, claim) || (isOwnWal && isBehindReaders(input, claims, claim))) {
    return { ceiling: null, remark: "its disk has lost WAL or was restored to an earlier state", hasLostWal: true };
  }
  const verdict = atFaceValue(state, claim);
  if (state.durability.inForce === null || !claim.isUnverified) return verdict;
  // The node's word rests on its disk alone, so it must not outweigh a node that has more, or may yet say so.
  if (mayBeContradicted(input, answers)) {
    return { ceiling: null, remark: "it was restarted, and counts once the other nodes have answered or are given up" };
  }
  const isAgainstWriter = isOwnWal && hasBeenFollowed(state, claim);
  const rival = highest(answers.flatMap((other) => asRival(state, other, isAgainstWriter) ?? []));
  const isOutweighed = rival !== undefined && comparePoints(rival, verdict.ceiling) > 0;
  return isOutweighed
    ? { ceiling: rival, remark: `it was restarted, and another node has WAL up to ${rival.lsn}` }
    : verdict;
}

function atFaceValue(state: ControlState, claim: Claim): Verdict & { readonly ceiling: Point } {
  const { report } = claim;
  if (report === null)
    return { ceiling: claim, remark: `it has yet to replay or hand over its WAL up to ${claim.lsn}` };
  if (report.damagedUpTo === undefined) {
    return { ceiling: isForeign(state, claim) ? { token: null, lsn: "0/0" } : claim, remark: null };
  }
  // The damaged WAL may contain a newer marker than the reported one, so assume the newest that the node could have followed.
  const token = newerToken(report.token, state.current && lastFollowable(state, state.current));
  const remark = `its WAL is damaged from ${report.lsn} to ${report.damagedUpTo}`;
  return { ceiling: { token, lsn: report.damagedUpTo }, remark };
}

/** In a former standby cluster, an abandoned history of the upstream holds none of this cluster's commits, however long it is. */
function isForeign(state: ControlState, claim: Claim): boolean {
  return (
    state.origin !== undefined && !continuesOrigin(state, state.origin, claim.node, claim) && !hasWritten(state, claim)
  );
}

/**
 * The part of a claim that can outweigh a restarted node's. That excludes what a failed promotion has written, because no other
 * node could fetch it, and its node would be chosen for ever.
 *
 * @param isAgainstWriter true if the restarted node was the primary. What a standby has replayed and then lost shows that this
 * primary has lost WAL too. It shows nothing about another standby, which may just have lagged.
 */
function asRival(state: ControlState, claim: Claim, isAgainstWriter: boolean): Point | null {
  const { report, token } = claim;
  if (isForeign(state, claim)) return null;
  if (report?.unopenedFrom !== undefined) return report.unopenedFrom;
  if ((promotionOf(state, token)?.timeline ?? claim.timeline) !== claim.timeline) return null;
  return { token, lsn: (isAgainstWriter && report?.dataCheck === "short" && report.damagedUpTo) || claim.lsn };
}

/** Whether the node was the primary that wrote the end of this WAL, or was chosen to be. */
function hasWritten(state: ControlState, { node, token }: Claim): boolean {
  return node === state.lastGranted?.holder || node === promotionOf(state, token)?.holder;
}

/** False for a node that was chosen, but whose WAL no standby can have received. */
function hasBeenFollowed(state: ControlState, { node, token }: Claim): boolean {
  const followable = state.current && lastFollowable(state, state.current);
  return [token, followable].some((one) => promotionOf(state, one)?.holder === node);
}

/** Whether the node has gossiped earlier that it had more WAL on its disk. */
function isBehindItself({ gossip }: LeaderInput, claim: Claim): boolean {
  const reached = gossip.get(claim.node)?.reached;
  return reached !== undefined && isBehind(claim, reached);
}

/** Whether another node has, or had, more of a primary's WAL than that primary, which flushes WAL before it sends it. */
function isBehindReaders({ state, gossip }: LeaderInput, claims: readonly Claim[], claim: Claim): boolean {
  const { lastGranted, released, durability } = state;
  const own = claim.node === lastGranted?.holder ? lastGranted.token : claim.token;
  const others = claims.filter(({ node }) => node !== claim.node);
  const known: Array<Point & { readonly timeline: number | null }> = [...others];
  for (const [node, { gossip: heard }] of gossip) {
    if (node === claim.node) continue;
    // Use a receive position only until the node makes a claim, because it can lie inside a record that was never completed.
    const usesReceived =
      durability.inForce !== null && claim.node === lastGranted?.holder && !others.some((one) => one.node === node);
    const positions: Array<Lsn | null> = [heard.replayLsn, usesReceived ? heard.receiveLsn : null];
    for (const lsn of positions) if (lsn !== null) known.push({ token: heard.token, timeline: heard.timeline, lsn });
  }
  const onItsHistory = known.filter(({ token }) => tokensEqual(token, own));
  // Without its own marker, the node has not served. Others may then have more of its predecessor's unacknowledged WAL.
  if (!tokensEqual(claim.token, own)) return onItsHistory.length > 0;
  // Compare LSNs on one timeline only. A node whose promotion failed has the same marker, but wrote WAL of its own.
  const isAhead = onItsHistory.some(
    ({ timeline, lsn }) => timeline === claim.timeline && compareLsn(lsn, claim.lsn) > 0,
  );
  const shutdownLsn = tokensEqual(released?.token ?? null, own) ? released?.shutdownLsn : null;
  const lacksShutdown = shutdownLsn ? compareLsn(claim.lsn, shutdownLsn) < 0 : false;
  return isAhead || lacksShutdown || endsBeforeSuccessor(state, own, claim.lsn);
}

/**
 * Whether a node that has not answered may still do so. It could show that another node's disk has lost WAL.
 *
 * A member of the set is awaited for as long as its agent is heard, however long its recovery takes. Only silence ends the
 * wait, because a cluster must also survive the restart of one node while another's host is lost. Any other node is awaited
 * only while its server runs, because it may have left the set for a fault that lasts.
 */
function mayBeContradicted(input: LeaderInput, claims: readonly Claim[]): boolean {
  const { state, reports, gossip, now, phaseSinceMs } = input;
  const set = electors(input);
  return state.members.some((member) => {
    const report = reports.get(member.id);
    const hasNothing = report?.kind === "rejoining" || (report?.kind === "unable" && report.isFinal === true);
    if (member.kind !== "data" || hasNothing || claims.some(({ node }) => node === member.id)) return false;
    const heard = gossip.get(member.id);
    if (now - (heard?.receivedAtMs ?? phaseSinceMs) > holderWaitMs(state.leaseMs)) return false;
    return set.includes(member) || (heard !== undefined && isRecovering(heard.gossip));
  });
}

function isRecovering({ state, facts }: Gossip): boolean {
  return !["stopped", "rejoining", "cloning", "removed"].includes(state) && facts?.cannotWrite !== true;
}

// The last primary, while its server is down

function endsOfLastPrimary(
  input: LeaderInput,
  claims: readonly Claim[],
): { readonly ceilings: readonly Ceiling[]; readonly walEnd: Point | null } {
  const { lastGranted, released, durability } = input.state;
  if (lastGranted === null) return { ceilings: [], walEnd: null };
  const { holder: node, token } = lastGranted;
  // The running server has placed its shutdown checkpoint after all commits, whatever has become of its older files.
  if (released?.shutdownLsn && tokensEqual(released.token, token)) {
    const walEnd = { token, lsn: released.shutdownLsn };
    return { ceilings: [ceilingAt(node, walEnd)], walEnd };
  }
  // All else is read from its WAL files. Under the guarantee, those supply WAL and prove nothing.
  const offer = walOfferOf(input);
  const offered = offer && { node, token, timeline: offer.timeline, lsn: offer.endLsn, report: null };
  // Compare only a final offer with the standbys, which can stream past an earlier one.
  const final = offer?.isFinal === true ? offered : null;
  const isShort = (offered && isBehindItself(input, offered)) || (final && isBehindReaders(input, claims, final));
  if (durability.inForce !== null || isShort) return { ceilings: [], walEnd: null };
  const lsn = lastCommitOf(input);
  return {
    ceilings: lsn !== null && hasStoppedCommitting(input, node) ? [ceilingAt(node, { token, lsn })] : [],
    walEnd: final,
  };
}

/**
 * Whether the last primary's gossip is from after its last commit. A primary whose lease has lapsed could renew it and commit
 * again. That is impossible once its server has exited or its agent has applied or heard of `begin`, so the gossip must show
 * one of those. The time of its arrival proves nothing, because a confirmation may still have been on its way.
 */
function hasStoppedCommitting(input: LeaderInput, node: NodeId): boolean {
  const heard = input.gossip.get(node)?.gossip;
  const knownIndex = Math.max(heard?.applied ?? 0, heard?.lastCommit?.heardOf ?? 0);
  const knowsOfBegin = knownIndex >= (input.state.current?.index ?? Number.POSITIVE_INFINITY);
  return input.mayGrant.ok && (hasPrimaryExited(input) || knowsOfBegin);
}

// Promotions that never opened

/**
 * Moves a point back to the timeline switch if nothing can have been acknowledged under its marker. In quorum mode, a
 * promoted node opens only when k others have its marker. Without this rule, a node that cannot be followed would always
 * rank first, through a marker that only it has.
 *
 * For example, with k = 1, db2 is promoted at 0/500 and writes its marker, but db1 and db3 both report the older
 * marker. db2 cannot have opened, so its position counts as 0/500 under that older marker.
 */
function withoutUnopened<T extends Point>(state: ControlState, ceilings: readonly Ceiling[], point: T): T {
  const promotion = promotionOf(state, point.token);
  if (promotion === undefined || promotion.forkLsn === null || mayHaveOpened(state, ceilings, promotion)) return point;
  return withoutUnopened(state, ceilings, { ...point, token: promotion.parent, lsn: promotion.forkLsn });
}

/** A member without a ceiling is assumed to have the marker. */
function mayHaveOpened({ durability }: ControlState, ceilings: readonly Ceiling[], promotion: Promotion): boolean {
  const { token, holder, hasOpened } = promotion;
  const { members, acks, inForce } = durability;
  // Assume that a promotion from before the guarantee has opened, because it needed no standby to become writable.
  if (hasOpened === true || inForce === null || compareTokens(inForce.token, token) >= 0) return true;
  const lacksMarker = (id: NodeId) => ceilings.some((one) => one.node === id && compareMarkers(one.token, token) < 0);
  return members.filter((id) => id !== holder && !lacksMarker(id)).length >= acks;
}
