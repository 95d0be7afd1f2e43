/**
 * Whether a node's WAL is part of the new primary's history. Timeline numbers can not tell: one that never wrote its marker
 * shares its number with the next. The log does, with the parent and the fork position of every promotion.
 *
 * A node's branch is the newest of three durable facts: the marker it replayed, the primary it was last told to stream
 * from (it was judged then, and received only that primary's WAL since), and its own promotion. Where that branch and
 * the new primary's part, the node must not have passed either side's fork.
 */
import { compareLsn } from "./lsn.js";
import { promotionOf } from "./membership.js";
import { compareTokens, formatToken, newerToken, tokensEqual } from "./token.js";
import type { ControlState, Lsn, Promotion, Token } from "./types.js";

export interface Branch {
  readonly marker: Token | null;
  readonly pointedAt: Token | null;
  readonly promotedUnder: Token | null;
  readonly replayLsn: Lsn | null;
  readonly timeline: number | null;
}

export type Verdict = { readonly kind: "follow" } | { readonly kind: "rewind" | "rebuild"; readonly why: string };

/**
 * Whether a rejoin that was asked for under `ordered` may take its data from a server out of recovery whose data carry
 * `marker`: null, or why not. The node may have acknowledged writes under `ordered`, and will give positions again as soon
 * as its copy is consistent. The holder of `ordered`, and whoever was chosen after it, have those writes; another server
 * may be what a promotion left behind that never wrote its marker and that nobody has stopped yet.
 */
export function unfitSource(ordered: Token, marker: Token | null): string | null {
  if (marker !== null && compareTokens(marker, ordered) >= 0) return null;
  const named = marker === null ? "no marker" : `the marker of ${formatToken(marker)}`;
  return `its data carries ${named}, not that of ${formatToken(ordered)} or a newer one: it is not the expected primary`;
}

/**
 * On a timeline above that of the promotion that this node's data come from: somebody has promoted the server by hand. What
 * it wrote then, a checkpoint at the least, is in nobody's history. Null: it has not.
 */
export function strayed(state: ControlState, branch: Omit<Branch, "replayLsn">): string | null {
  if (strayedFrom(state, branch) === null) return null;
  const own = formatToken(newestOf(branch) as Token);
  return `this node is on timeline ${branch.timeline}, which no promotion of ${own} created: was its server promoted by hand?`;
}

/** The timeline that it was on before. */
export function strayedFrom(state: ControlState, branch: Omit<Branch, "replayLsn">): number | null {
  const known = promotionOf(state, newestOf(branch))?.timeline ?? null;
  return known === null || branch.timeline === null || branch.timeline <= known ? null : known;
}

/**
 * The marker in the data of a server that lets nobody in who could read it: `own` is the newest primary that it was told to follow,
 * or was itself, and `timeline` where it has come to on the way there. Undefined: the log does not tell.
 */
export function markerOf(state: ControlState, own: Token | null, timeline: number | null): Token | null | undefined {
  if (own === null || timeline === null) return undefined;
  const { promotions } = chainOf(state, own);
  const reached = promotions.find((promotion) => promotion.timeline === timeline);
  if (reached !== undefined) return reached.token;
  // A promotion that ended before its marker has left a timeline that nobody was told of.
  return promotions[0]?.timeline === null ? promotions[0].parent : undefined;
}

function newestOf({ marker, pointedAt, promotedUnder }: Omit<Branch, "replayLsn" | "timeline">): Token | null {
  return newerToken(newerToken(marker, pointedAt), promotedUnder);
}

export function judgeLineage(state: ControlState, target: Token, branch: Branch): Verdict {
  const stray = strayed(state, branch);
  const unlessStrayed: Verdict = stray === null ? { kind: "follow" } : rewind(stray);
  if (tokensEqual(branch.marker, target) || tokensEqual(branch.pointedAt, target)) return unlessStrayed;
  const own = newestOf(branch);
  const targetChain = chainOf(state, target);
  if (own === null) return judgeUnmarked(state, targetChain, branch);
  const ownChain = chainOf(state, own);
  const shared = ownChain.tokens.find((token) => targetChain.tokens.some((other) => tokensEqual(token, other)));
  if (shared === undefined) {
    return rebuild(`the history of ${formatToken(own)}, which this node was on, is no longer known`);
  }
  const theirs = childrenAfter(targetChain, shared);
  const ours = childrenAfter(ownChain, shared);
  const passed = [theirs.at(-1), ours.at(-1)].find(
    (child) => child !== undefined && hasPassed(child, branch.replayLsn),
  );
  const sameNumber = theirs.find((child) => child.timeline !== null && child.timeline === branch.timeline);
  if (sameNumber !== undefined) {
    const why = `this node is on timeline ${branch.timeline} of a promotion other than ${formatToken(sameNumber.token)}`;
    const common = sharedTimeline(state, target, branch);
    return common !== null && common < (branch.timeline ?? 0) ? rewind(why) : rebuild(why);
  }
  return passed === undefined ? unlessStrayed : rewind(describePassed(passed, branch.replayLsn));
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
 * Told to follow the primary of `target`, and past the place where that one's history leaves the timeline that this server is
 * still on: no primary has sent it that WAL, but an archive that all nodes share may have it. Null: it is not.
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
 * Where the history of `target` goes without what was written under `own`: the position, and the promotion of the target's
 * chain that leaves there. Null: they do not part, or a fork is not known.
 */
export function partingOf(state: ControlState, target: Token, own: Token): { token: Token; lsn: Lsn } | null {
  const targetChain = chainOf(state, target);
  const ownChain = chainOf(state, own);
  const shared = ownChain.tokens.find((token) => targetChain.tokens.some((other) => tokensEqual(token, other)));
  if (shared === undefined) return null;
  const theirs = childrenAfter(targetChain, shared).at(-1);
  const ours = childrenAfter(ownChain, shared).at(-1);
  if (theirs === undefined || theirs.forkLsn === null) return null;
  if (ours === undefined) return { token: theirs.token, lsn: theirs.forkLsn };
  // The promoted node had nothing of this tenure, not even its marker: all of it is gone.
  if (ours.forkLsn === null) return null;
  const lsn = compareLsn(ours.forkLsn, theirs.forkLsn) < 0 ? ours.forkLsn : theirs.forkLsn;
  return { token: theirs.token, lsn };
}

/**
 * A node without a marker that was never told to follow anybody: a clone or an adopted standby from before the first
 * promotion. Once a promotion was left without its marker, such data may as well be what it wrote, on a timeline of the
 * same number as one in the target's history.
 */
function judgeUnmarked(state: ControlState, targetChain: Chain, branch: Branch): Verdict {
  const only = state.promotions.length === 1 ? state.promotions[0] : undefined;
  const isTarget = only !== undefined && targetChain.promotions.includes(only);
  if (isTarget && only.adoptedAt !== undefined && branch.timeline === only.timeline && branch.replayLsn !== null) {
    // The primary kept its timeline, so a standby from before the adoption shares it.
    if (compareLsn(branch.replayLsn, only.adoptedAt) <= 0) return { kind: "follow" };
  }
  if (isTarget && !hasPassed(only, branch.replayLsn) && branch.timeline !== only.timeline) return { kind: "follow" };
  return rebuild("this node carries no marker that tells which history its data belongs to");
}

interface Chain {
  /** From the newest to the oldest, with the parent of the oldest known promotion at the end. */
  readonly tokens: readonly Token[];
  readonly promotions: readonly Promotion[];
}

function chainOf(state: ControlState, from: Token): Chain {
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

/** Where a timeline leaves another one. */
export interface Fork {
  readonly lsn: Lsn;
  readonly from: number;
  readonly to: number;
}

/** From `timeline` to the one of `target`, oldest first. Empty: it is that one, or the log does not know all of them. */
export function forksTo(state: ControlState, target: Token, timeline: number): readonly Fork[] {
  const { promotions } = chainOf(state, target);
  const own = promotions.findIndex((promotion) => promotion.timeline === timeline);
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

/** An unknown fork (a promotion that never opened) counts as passed: pg_rewind finds out, a guess does not. */
function hasPassed(child: Promotion, replayLsn: Lsn | null): boolean {
  return child.forkLsn === null || replayLsn === null || compareLsn(replayLsn, child.forkLsn) > 0;
}

function describePassed(child: Promotion, replayLsn: Lsn | null): string {
  const token = formatToken(child.token);
  if (child.forkLsn === null) return `promotion ${token} never completed, so its timeline switch point is unknown`;
  return `this node has WAL up to ${replayLsn ?? "an unknown position"}, past ${child.forkLsn} where ${token} forks off`;
}

function rewind(why: string): Verdict {
  return { kind: "rewind", why };
}

function rebuild(why: string): Verdict {
  return { kind: "rebuild", why };
}
