/** The reports that count in an election, and how positions compare. */
import type { Millis, NodeId } from "../raft/types.js";
import type { LeaderInput } from "./decisions.js";
import { hasSet } from "./durability.js";
import { isBehind } from "./heard.js";
import { compareLsn } from "./lsn.js";
import { isReleased, promotionOf } from "./membership.js";
import { compareTokens, tokensEqual } from "./token.js";
import type { Gossip, Lsn, Member, Phase, Promotion, Report, Token } from "./types.js";

export type Recruit = Extract<Phase, { kind: "recruit" }>;
export type Position = Extract<Report, { kind: "position" }>;

export interface Candidate {
  readonly member: Member;
  readonly report: Position;
}

/** The voters that hold data; a learner's data is not trusted yet, a witness has none. */
export function dataVoters(input: LeaderInput): readonly Member[] {
  const { voters, votersOutgoing } = input.raft;
  return input.state.members.filter(
    ({ id, kind }) => kind === "data" && (voters.includes(id) || votersOutgoing.includes(id)),
  );
}

/** Whose positions count: the durability set once there is one, the data voters else. */
export function electors(input: LeaderInput): readonly Member[] {
  const { durability, members } = input.state;
  if (!hasSet(durability)) return dataVoters(input);
  return members.filter(({ id, kind }) => kind === "data" && durability.members.includes(id));
}

export function isActive(input: LeaderInput, id: NodeId): boolean {
  return id === input.selfId || input.raft.progress.some((one) => one.id === id && one.recentActive);
}

export function heardWithin(input: Pick<LeaderInput, "gossip" | "now">, id: NodeId | null, limitMs: Millis): boolean {
  const heard = id === null ? undefined : input.gossip.get(id);
  return heard !== undefined && input.now - heard.receivedAtMs <= limitMs;
}

/** By its own word: its agent votes, and its server is being rewound or copied, for hours perhaps. */
export function isRejoining({ gossip }: Pick<LeaderInput, "gossip">, id: NodeId): boolean {
  return gossip.get(id)?.gossip.state === "rejoining";
}

/** Nobody can follow it or be promoted there for now: it is being copied, or its server has crashed and is not back. */
export function onlyVotes(input: Pick<LeaderInput, "gossip">, id: NodeId): boolean {
  return isRejoining(input, id) || input.gossip.get(id)?.gossip.state === "stopped";
}

export function positionsOf(input: LeaderInput, members: readonly Member[]): readonly Candidate[] {
  return members.flatMap((member) => {
    const report = positionOf(input, member.id);
    return report === null ? [] : [{ member, report }];
  });
}

export function positionOf(input: LeaderInput, id: NodeId): Position | null {
  const report = input.reports.get(id);
  if (report === undefined) return heardPosition(input, id);
  return report.kind === "position" ? report : null;
}

/**
 * Under a primary that has given its lease back a position need not be frozen before it counts (`pledgeTo` in follow.ts). A
 * standby that has replayed all that came from there says so without being asked.
 */
function heardPosition(input: LeaderInput, id: NodeId): Position | null {
  const { state, gossip } = input;
  // What it says is true still, and about to be destroyed.
  if (isRejoining(input, id)) return null;
  const said = gossip.get(id)?.gossip;
  if (said === undefined || said.role !== "standby" || said.replayLsn === null || !isReleased(state)) return null;
  if (!tokensEqual(said.endOf ?? null, state.lastGranted?.token ?? null)) return null;
  return {
    kind: "position",
    token: said.token,
    lsn: said.replayLsn,
    timeline: said.timeline ?? 0,
    // Only a receiver of this life of the server leaves a position.
    followedSinceStart: said.receiveLsn !== null,
    lastPrimaryLsn: null,
    wasHolder: false,
  };
}

/** (token of the last marker, LSN); no marker is older than any. */
export function comparePositions(a: Position, b: Position): number {
  const byToken = compareMarkers(a.token, b.token);
  return byToken !== 0 ? byToken : compareLsn(a.lsn, b.lsn);
}

function compareMarkers(a: Token | null, b: Token | null): number {
  if (a === null || b === null) return Number(a !== null) - Number(b !== null);
  return compareTokens(a, b);
}

/**
 * What of a position counts in quorum mode. A promotion opens when enough others have its marker. One whose marker they lack was
 * never opened, nothing was acknowledged under it, and its WAL proves nothing: who has it stands where it left the timeline before.
 * Otherwise a node that nobody can follow would be the best for ever, by a marker that it alone has.
 */
export function provenReport(input: LeaderInput, found: readonly Candidate[], report: Position): Position {
  const promotion = promotionOf(input.state, report.token);
  if (promotion === undefined || promotion.forkLsn === null || mayHaveOpened(input, found, promotion)) return report;
  return provenReport(input, found, { ...report, token: promotion.parent, lsn: promotion.forkLsn });
}

/** Who has not reported may have the marker. */
function mayHaveOpened(input: LeaderInput, found: readonly Candidate[], promotion: Promotion): boolean {
  const { token, holder, hasOpened } = promotion;
  const { members, acks, inForce } = input.state.durability;
  // Before there was a promise a promotion opened without others.
  if (hasOpened === true || inForce === null || compareTokens(inForce.token, token) >= 0) return true;
  const without = found.filter((candidate) => {
    return compareMarkers(candidate.report.token, token) < 0 && !wasPutBack(input, candidate);
  });
  const others = members.filter((id) => id !== holder && !without.some(({ member }) => member.id === id));
  return others.length >= acks;
}

/** In the history of `token`, up to `lsn` at least. */
export function hasReached(report: Position, token: Token | null, lsn: Lsn): boolean {
  return tokensEqual(report.token, token) && compareLsn(report.lsn, lsn) >= 0;
}

/** The same where nothing is promised: whoever held the token that is replaced counts, too. */
export function hasAllKnown(input: LeaderInput, candidate: Candidate): boolean {
  return hasEverything(input, candidate) || (candidate.report.wasHolder && !wasPutBack(input, candidate));
}

/**
 * This node's disk was put back to an earlier state, as by a snapshot of its machine: what it had acknowledged is elsewhere. It had
 * told of more; or, of the last primary, which sends nothing before it has it on disk, somebody else has more.
 */
export function wasPutBack(input: LeaderInput, candidate: Candidate): boolean {
  const reached = input.gossip.get(candidate.member.id)?.reached;
  return (reached !== undefined && isBehind(candidate.report, reached)) || isOutrun(input, candidate);
}

/** Somebody has more of what the last primary wrote than that one itself. */
function isOutrun(input: LeaderInput, { member, report }: Candidate): boolean {
  const { lastGranted } = input.state;
  const own = member.id === lastGranted?.holder ? lastGranted.token : null;
  if (own === null && !report.wasHolder) return false;
  const hasServed = report.wasHolder || tokensEqual(report.token, own);
  const isPast = (id: NodeId, { token, timeline }: Pick<Gossip, "token" | "timeline">, lsn: Lsn | null): boolean => {
    if (id === member.id || token === null || lsn === null) return false;
    // Before it has written its marker, others may have more of what the primary before it never saw confirmed.
    if (!hasServed) return tokensEqual(token, own);
    // A promotion that came to nothing has written on a timeline of its own.
    return tokensEqual(token, report.token) && timeline === report.timeline && compareLsn(lsn, report.lsn) > 0;
  };
  // A report may come late; where its node stands was heard of before.
  return (
    [...input.gossip].some(([id, { gossip }]) => isPast(id, gossip, gossip.replayLsn)) ||
    [...input.reports].some(([id, other]) => other.kind === "position" && isPast(id, other, other.lsn))
  );
}

/**
 * The last primary, or a node with all of the WAL that it shut down with: whatever was acknowledged is there. Its marker
 * is not asked for, since it may have been granted without ever writing one.
 */
export function hasEverything(input: LeaderInput, candidate: Candidate): boolean {
  const { member, report } = candidate;
  const { lastGranted, released } = input.state;
  if (lastGranted === null || wasPutBack(input, candidate)) return false;
  if (lastGranted.holder === member.id) return true;
  if (released === null || released.shutdownLsn === null) return false;
  return tokensEqual(released.token, lastGranted.token) && hasReached(report, released.token, released.shutdownLsn);
}
