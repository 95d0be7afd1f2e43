/**
 * Decides whether a node's WAL is part of the new primary's history. Timeline numbers are ambiguous, because a
 * promotion that never wrote its marker shares its number with the next. The Raft log is used instead: it has the
 * parent and timeline switch point of every promotion.
 *
 * A node's branch is the newest of three durable facts: the marker it replayed, the primary it was last told to follow
 * (it was checked then and has received only that primary's WAL since), and its own promotion. Where that branch
 * diverges from the new primary's, the node must not have passed the switch point of either.
 * Enforces invariant diverged-never-follows.
 */

import type { NodeId } from "../../../raft/types.js";
import type { Reached } from "../../peers/gossip.js";
import { isBehind } from "../../peers/heard.js";
import type { ControlState } from "../../state/control-state.js";
import type { Promotion } from "../../state/promotion.js";
import { promotionOf } from "../../state/queries.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";
import type { Token } from "../../values/token.js";
import { compareTokens, formatToken, newerToken, tokensEqual } from "../../values/token.js";

export interface Branch {
  readonly marker: Token | null;
  readonly pointedAt: Token | null;
  readonly promotedUnder: Token | null;
  readonly replayLsn: Lsn | null;
  readonly timeline: number | null;
}

export type LineageVerdict =
  { readonly kind: "follow" } | { readonly kind: "rewind" | "rebuild"; readonly why: string };

/**
 * Returns why a rejoin requested under `ordered` must not use a primary whose data carries `marker`, or null. The node
 * may have acknowledged writes under `ordered`, and reports positions again once its clone is consistent. The holder of
 * `ordered` and its successors have those writes. Any other server may be left over from a promotion that never wrote
 * its marker.
 */
export function whyUnexpectedSource(ordered: Token, marker: Token | null): string | null {
  if (marker !== null && compareTokens(marker, ordered) >= 0) return null;
  const named = marker === null ? "no marker" : `the marker of ${formatToken(marker)}`;
  return `its data carries ${named}, not that of ${formatToken(ordered)} or a newer one: it is not the expected primary`;
}

/**
 * Describes a manual promotion, or returns null. The sign is a timeline above that of the node's branch. The WAL
 * written since then, at least a checkpoint, is in no other node's history.
 */
export function describeManualPromotion(state: ControlState, branch: Omit<Branch, "replayLsn">): string | null {
  if (timelineBeforeManualPromotion(state, branch) === null) return null;
  const own = formatToken(newestOf(branch) as Token);
  return `this node is on timeline ${branch.timeline}, which no promotion of ${own} created: was its server promoted by hand?`;
}

/** Returns the timeline that the server was on before its manual promotion. */
export function timelineBeforeManualPromotion(state: ControlState, branch: Omit<Branch, "replayLsn">): number | null {
  const known = promotionOf(state, newestOf(branch))?.timeline ?? null;
  return known === null || branch.timeline === null || branch.timeline <= known ? null : known;
}

/**
 * Infers the marker of a server that rejects connections. `own` is the newest token that it followed or held, and
 * `timeline` is the timeline it has reached. Returns undefined if the log does not determine the marker.
 *
 * If the log lacks the timeline of the node's own promotion, the marker may or may not have been written. Without the
 * quorum guarantee, a primary acknowledges commits before its timeline is in the log, and an older marker would lose them
 * in the next election. So assume the marker: if that is wrong, the other nodes are only rewound needlessly.
 * Enforces invariant crash-keeps-commits.
 *
 * @param mayHaveOpened false for a server that has left recovery and is still closed
 */
export function markerOf(
  state: ControlState,
  own: Token | null,
  timeline: number | null,
  mayHaveOpened = true,
): Token | null | undefined {
  if (own === null || timeline === null) return undefined;
  const { promotions } = chainOf(state, own);
  const reached = promotions.find((promotion) => promotion.timeline === timeline);
  if (reached !== undefined) return reached.token;
  const [newest] = promotions;
  if (newest?.timeline !== null) return undefined;
  const recorded = promotions.find((promotion) => promotion.timeline !== null) ?? state.origin;
  const hasLeftRecovery = timeline > (recorded?.timeline ?? 0);
  return hasLeftRecovery && mayHaveOpened && state.durability.inForce === null ? newest.token : newest.parent;
}

export function newestOf({ marker, pointedAt, promotedUnder }: Omit<Branch, "replayLsn" | "timeline">): Token | null {
  return newerToken(newerToken(marker, pointedAt), promotedUnder);
}

/** True if the log records a promotion that is in the history of both this node and `target`. */
export function sharesPromotion(
  state: ControlState,
  target: Token,
  branch: Omit<Branch, "replayLsn" | "timeline">,
): boolean {
  const own = newestOf(branch);
  const theirs = chainOf(state, target).promotions;
  return own !== null && chainOf(state, own).promotions.some((promotion) => theirs.includes(promotion));
}

/**
 * Decides what a node must do before it can stream from the primary of `target`.
 *
 * - follow: all of its WAL is in that primary's history.
 * - rewind: it has, or may have, WAL past the point where the two histories diverge. That is usual for a former
 *   primary, a standby that was ahead of the promoted one, and a server that was promoted by hand.
 * - rebuild: no common history is known from which pg_rewind could start, so the node is re-cloned.
 *
 * For example, db2 is promoted at 0/500. A standby that has replayed up to 0/480 follows it. A standby that has
 * replayed up to 0/520 is rewound, because its WAL after 0/500 is not db2's.
 */
export function judgeLineage(state: ControlState, target: Token, branch: Branch): LineageVerdict {
  // Check the position even of a node that already points at `target`. `pointedAt` is recorded before the server is
  // redirected, so the former primary may have sent more WAL in between.
  const stray = describeManualPromotion(state, branch) ?? overshot(state, target, branch);
  const unlessDiverged: LineageVerdict = stray === null ? { kind: "follow" } : rewind(stray);
  if (tokensEqual(branch.marker, target) || tokensEqual(branch.pointedAt, target)) return unlessDiverged;
  const own = newestOf(branch);
  const targetChain = chainOf(state, target);
  if (own === null) return judgeUnmarked(state, targetChain, branch);
  const ownChain = chainOf(state, own);
  const shared = ownChain.tokens.find((token) => targetChain.tokens.some((other) => tokensEqual(token, other)));
  if (shared === undefined) {
    return reclone(`the history of ${formatToken(own)}, which this node was on, is no longer known`);
  }
  const theirs = childrenAfter(targetChain, shared);
  const ours = childrenAfter(ownChain, shared);
  const passed = [theirs.at(-1), ours.at(-1)].find(
    (child) => child !== undefined && hasPassed(child, branch.replayLsn),
  );
  // Look for the node's timeline number among the promotions that it never followed. There, that number stands for
  // different WAL.
  const sameNumber = theirs.find((child) => child.timeline !== null && child.timeline === branch.timeline);
  if (sameNumber !== undefined) {
    const why = `this node is on timeline ${branch.timeline} of a promotion other than ${formatToken(sameNumber.token)}`;
    const common = sharedTimeline(state, target, branch);
    return common !== null && common < (branch.timeline ?? 0) ? rewind(why) : reclone(why);
  }
  return passed === undefined ? unlessDiverged : rewind(describePassed(passed, branch.replayLsn));
}

/**
 * The timeline of the newest promotion in the history of both this node and `target`, or null if the log does not tell.
 * A higher timeline number on both sides can stand for different WAL.
 */
export function sharedTimeline(state: ControlState, target: Token, branch: Branch): number | null {
  const own = newestOf(branch);
  if (own === null) return null;
  const theirs = chainOf(state, target).promotions;
  return chainOf(state, own).promotions.find((promotion) => theirs.includes(promotion))?.timeline ?? null;
}

/**
 * Describes a standby that has replayed its old timeline past the switch point of `target`, or returns null. Such WAL
 * comes from the former primary or a shared archive.
 */
export function overshot(
  state: ControlState,
  target: Token,
  { timeline, replayLsn }: Pick<Branch, "timeline" | "replayLsn">,
): string | null {
  const { promotions } = chainOf(state, target);
  const next = promotions[promotions.findIndex((promotion) => promotion.timeline === timeline) - 1];
  if (timeline === null || replayLsn === null || !next?.forkLsn || !hasPassed(next, replayLsn)) return null;
  return describePassed(next, replayLsn);
}

/**
 * Returns the position and promotion at which the history of `target` diverges from the WAL written under `own`.
 * Returns null if they do not diverge or a switch point is unknown.
 */
export function divergencePoint(state: ControlState, target: Token, own: Token): { token: Token; lsn: Lsn } | null {
  const targetChain = chainOf(state, target);
  const ownChain = chainOf(state, own);
  const shared = ownChain.tokens.find((token) => targetChain.tokens.some((other) => tokensEqual(token, other)));
  if (shared === undefined) return null;
  const theirs = childrenAfter(targetChain, shared).at(-1);
  const ours = childrenAfter(ownChain, shared).at(-1);
  if (theirs === undefined || theirs.forkLsn === null) return null;
  if (ours === undefined) return { token: theirs.token, lsn: theirs.forkLsn };
  // Our branch begins with a promotion that `target` does not continue, so all of its WAL is lost. The histories
  // diverge at the earlier of the two switch points.
  if (ours.forkLsn === null) return null;
  const lsn = compareLsn(ours.forkLsn, theirs.forkLsn) < 0 ? ours.forkLsn : theirs.forkLsn;
  return { token: theirs.token, lsn };
}

/**
 * Checks a node that has no marker and has never followed a primary: a clone or adopted standby from before the first
 * promotion. If any promotion ended without a marker, the data could instead be from that promotion, on a timeline
 * whose number also occurs in the target's history.
 */
function judgeUnmarked(state: ControlState, targetChain: Chain, branch: Branch): LineageVerdict {
  const only = state.promotions.length === 1 ? state.promotions[0] : undefined;
  const isTarget = only !== undefined && targetChain.promotions.includes(only);
  if (isTarget && only.adoptedAt !== undefined && branch.timeline === only.timeline && branch.replayLsn !== null) {
    // A standby that is not past the adoption can follow, because an adopted primary keeps its timeline.
    if (compareLsn(branch.replayLsn, only.adoptedAt) <= 0) return { kind: "follow" };
  }
  if (isTarget && !hasPassed(only, branch.replayLsn) && branch.timeline !== only.timeline) return { kind: "follow" };
  return reclone("this node carries no marker that tells which history its data belongs to");
}

/**
 * Re-clones a former primary whose disk has lost the end of its own WAL, or returns null. Its data files may contain changes
 * from that WAL, which neither replay nor pg_rewind would find.
 * @param branch with replay finished
 * @param reached the furthest position that the node is known to have had
 */
export function afterLostWal(state: ControlState, branch: Branch, reached: Reached | undefined): LineageVerdict | null {
  const { marker: token, promotedUnder, timeline, replayLsn: lsn } = branch;
  if (lsn === null || promotedUnder === null || !tokensEqual(newestOf(branch), promotedUnder)) return null;
  const isBehindItself = reached !== undefined && isBehind({ token, timeline, lsn }, reached);
  const isShort = isBehindItself || endsBeforeSuccessor(state, promotedUnder, lsn);
  return isShort ? reclone(`this node's disk has lost the WAL after ${lsn} that it wrote as the primary`) : null;
}

/**
 * Whether the next promotion continued the WAL of `own` from a point after `lsn`. The primary of `own` flushed that WAL
 * before it sent it, so its disk has lost WAL if it now ends at `lsn`. Later promotions prove nothing, because their switch
 * points can follow WAL that a failed promotion wrote.
 */
export function endsBeforeSuccessor({ promotions }: ControlState, own: Token | null, lsn: Lsn): boolean {
  const next = promotions.find(({ token }) => own !== null && compareTokens(token, own) > 0);
  return (
    next !== undefined && tokensEqual(next.parent, own) && next.forkLsn !== null && compareLsn(lsn, next.forkLsn) < 0
  );
}

interface Chain {
  /** From the newest to the oldest, with the parent of the oldest known promotion at the end. */
  readonly tokens: readonly Token[];
  readonly promotions: readonly Promotion[];
}

export function chainOf(state: ControlState, from: Token): Chain {
  const tokens: Token[] = [from];
  const promotions: Promotion[] = [];
  let promotion = promotionOf(state, from);
  while (promotion !== undefined && promotions.length <= state.promotions.length) {
    promotions.push(promotion);
    if (promotion.parent === null) break;
    tokens.push(promotion.parent);
    promotion = promotionOf(state, promotion.parent);
  }
  return { tokens, promotions };
}

/**
 * Returns the promotion whose history a node has left with promotions of its own that never opened, or null if its WAL does
 * not end in one. It has acknowledged no commit since.
 * @param openedUnder the node's own record, because the log learns of an opening only after the first commits
 */
export function beforeUnopened(
  state: ControlState,
  { selfId, openedUnder }: { readonly selfId: NodeId; readonly openedUnder: Token | null },
  branch: Omit<Branch, "replayLsn">,
): { readonly token: Token; readonly timeline: number } | null {
  const own = newestOf(branch);
  const served = (own === null ? [] : chainOf(state, own).promotions).find(
    ({ holder, hasOpened, token }) => holder !== selfId || hasOpened === true || tokensEqual(token, openedUnder),
  );
  if (served === undefined || served.timeline === null || tokensEqual(served.token, own)) return null;
  return (branch.timeline ?? 0) > served.timeline ? { token: served.token, timeline: served.timeline } : null;
}

/** A timeline switch point. */
export interface Fork {
  readonly lsn: Lsn;
  readonly from: number;
  readonly to: number;
}

/**
 * Returns the switch points from `timeline` to `target`, oldest first. The result is empty if there are none or any is
 * unknown.
 */
export function forksTo(state: ControlState, target: Token, timeline: number): readonly Fork[] {
  const { promotions } = chainOf(state, target);
  const own = promotions.findIndex((promotion) => promotion.timeline === timeline);
  // Give up if the timeline predates a restore or upgrade. The log does not know the timelines from which that data
  // descends.
  if (own < 0 && state.generation !== undefined) return [];
  const forks: Fork[] = [];
  for (const { timeline: to, forkLsn: lsn } of promotions.slice(0, own < 0 ? undefined : own).reverse()) {
    if (to === null || lsn === null) return [];
    forks.push({ lsn, from: forks.at(-1)?.to ?? timeline, to });
  }
  return forks;
}

/** The promotions of the chain after `shared`, newest first; the last one is where the chain leaves it. */
function childrenAfter(chain: Chain, shared: Token): readonly Promotion[] {
  const at = chain.tokens.findIndex((token) => tokensEqual(token, shared));
  return chain.promotions.slice(0, at);
}

/**
 * True if replay is past the promotion's switch point. An unknown position or switch point, as of a promotion that
 * never completed, counts as passed, so that pg_rewind decides.
 */
function hasPassed(child: Promotion, replayLsn: Lsn | null): boolean {
  return child.forkLsn === null || replayLsn === null || compareLsn(replayLsn, child.forkLsn) > 0;
}

function describePassed(child: Promotion, replayLsn: Lsn | null): string {
  const token = formatToken(child.token);
  if (child.forkLsn === null) return `promotion ${token} never completed, so its timeline switch point is unknown`;
  return `this node has WAL up to ${replayLsn ?? "an unknown position"}, past ${child.forkLsn} where ${token} forks off`;
}

function rewind(why: string): LineageVerdict {
  return { kind: "rewind", why };
}

function reclone(why: string): LineageVerdict {
  return { kind: "rebuild", why };
}
