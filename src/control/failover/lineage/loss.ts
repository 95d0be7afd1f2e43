/**
 * Measures what a failover lost: the old primary's WAL that is not in the new primary's history. At promotion this is
 * estimated from the old primary's last known position. It becomes exact when the old primary returns.
 */
import type { NodeId } from "../../../raft/types.js";
import type { ControlState } from "../../state/control-state.js";
import { type Applied, accept, type CommandOf, noteLoss, type Place, refuse } from "../../state/outcome.js";
import type { Loss, Promotion } from "../../state/promotion.js";
import { nodeName, promotionOf } from "../../state/queries.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn, lsnDifference } from "../../values/lsn.js";
import type { Token } from "../../values/token.js";
import { compareTokens, formatToken, tokensEqual } from "../../values/token.js";
import { mayHaveLostCommits } from "../../view/losses.js";
import { type Branch, chainOf, divergencePoint, markerOf, newestOf, timelineBeforeManualPromotion } from "./lineage.js";

/** What a replaced primary reports about the end of its WAL before it follows or rejoins. */
export interface LossClaim {
  /** The promotion at which the histories diverge. */
  readonly token: Token;
  /** The tenure that ended. */
  readonly lost: Token;
  readonly fromLsn: Lsn;
  readonly endLsn: Lsn;
  /** The timeline on which this node has the lost WAL. */
  readonly timeline: number;
}

/** Estimates the loss from `known`, the old primary's last known position, and `lsn`, the chosen node's position. */
export function estimateLoss(known: Lsn | null, lsn: Lsn): Loss {
  return { bytes: known === null ? null : bytesBetween(lsn, known), transactions: null, exact: false };
}

function bytesBetween(from: Lsn, end: Lsn): number {
  return Math.min(Number.MAX_SAFE_INTEGER, Math.max(0, lsnDifference(end, from)));
}

export const nothingLost: Loss = { bytes: 0, transactions: 0, exact: true };

/** Records the loss on the tenure being replaced, which is the newest that may have written WAL. */
export function withLoss(state: ControlState, loss: Loss | undefined): readonly Promotion[] {
  const replaced = state.lastGranted?.token ?? null;
  if (loss === undefined || replaced === null) return state.promotions;
  return state.promotions.map((promotion) => {
    if (!tokensEqual(promotion.token, replaced)) return promotion;
    // Record now whether the quorum guarantee held, because later states no longer show it.
    return { ...promotion, loss, promised: state.durability.inForce !== null && !acceptsLoss(state) };
  });
}

function acceptsLoss({ phase }: ControlState): boolean {
  return phase.kind === "recruit" && phase.allowDataLoss;
}

/**
 * Returns the loss that a former primary must report once it is a standby and has replayed all its WAL. Returns null if
 * the node was not the primary of its branch, has already reported, or the point of divergence is unknown.
 */
export function claimLoss(state: ControlState, target: Token, self: NodeId, branch: Branch): LossClaim | null {
  const { promotedUnder: lost, marker, pointedAt, replayLsn, timeline } = branch;
  if (lost === null || replayLsn === null || timeline === null) return null;
  const isNewer = (token: Token | null) => token !== null && compareTokens(token, lost) > 0;
  // Report nothing if the node has since followed another primary, because the end of its WAL is then no longer its
  // own.
  if (isNewer(marker) || isNewer(pointedAt)) return null;
  const tenure = promotionOf(state, lost);
  if (tenure === undefined || tenure.holder !== self || tenure.loss?.exact === true) return null;
  const divergence = divergencePoint(state, target, lost);
  if (divergence === null) return null;
  const fromLsn = divergence.lsn;
  const endLsn = compareLsn(replayLsn, fromLsn) < 0 ? fromLsn : replayLsn;
  return { token: divergence.token, lost, fromLsn, endLsn, timeline };
}

/**
 * Whether the WAL that a node discards in order to follow `target` is known to hold no acknowledged commit. That is so if
 * no failover since the two histories parted has lost one.
 * @param relaxed the promotion under which this node acknowledged commits that were exempt from quorum mode
 */
export function discardsNoCommits(
  state: ControlState,
  target: Token,
  branch: Omit<Branch, "replayLsn">,
  relaxed: Token | null,
): boolean {
  // The log knows nothing of what a server has committed after a manual promotion.
  if (timelineBeforeManualPromotion(state, branch) !== null) return false;
  // Go by the timeline, because a standby that already points at `target` can be past its switch point.
  const newest = newestOf(branch);
  const own = markerOf(state, newest, branch.timeline) ?? newest;
  if (own === null || compareTokens(own, target) >= 0) return false;
  const continued = chainOf(state, target).tokens;
  const shared = chainOf(state, own).tokens.find((token) => continued.some((other) => tokensEqual(token, other)));
  if (shared === undefined || promotionOf(state, shared) === undefined) return false;
  const ended = state.promotions.filter(
    ({ token }) => compareTokens(token, shared) >= 0 && compareTokens(token, target) < 0,
  );
  return ended.every((tenure) => {
    if (tenure.loss === undefined) return tenure.hasOpened !== true;
    if (tokensEqual(tenure.token, relaxed)) return tenure.loss.transactions === 0;
    return !mayHaveLostCommits(tenure, tenure.loss);
  });
}

/** Applies the old primary's report of its loss, once per tenure. */
export function loss(state: ControlState, command: CommandOf<"loss">, place: Place): Applied {
  const { token, lost, node, fromLsn, endLsn, transactions } = command;
  const tenure = promotionOf(state, lost);
  if (tenure === undefined || tenure.holder !== node) {
    return refuse(
      state,
      "not-holder",
      `node ${nodeName(state, node)} was not primary under token ${formatToken(lost)}`,
    );
  }
  if (promotionOf(state, token) === undefined || compareTokens(token, lost) <= 0) {
    return refuse(state, "stale-token", `loss: no promotion ${formatToken(token)} came after ${formatToken(lost)}`);
  }
  if (tenure.loss?.exact === true) return accept(state, { ok: true });
  const measured: Loss = { bytes: bytesBetween(fromLsn, endLsn), transactions, exact: true };
  const promotions = state.promotions.map((promotion) =>
    promotion === tenure ? { ...promotion, loss: measured } : promotion,
  );
  const name = nodeName(state, node);
  const sentences = [describeLoss(name, command, measured, tenure.promised === true)];
  if (measured.bytes !== 0 && transactions !== 0) sentences.push(whereKept(state, name, fromLsn));
  return accept(noteLoss({ ...state, promotions }, command, place, name, sentences.join(" "), measured));
}

/**
 * The subdirectory of the state directory in which a former primary keeps its diverged WAL. PostgreSQL leaves names
 * with this prefix out of base backups and rewinds.
 */
export const divergedWalDirectory = "pgsql_tmp.diverged";

/** Follows the reason why a node could not keep WAL that may hold acknowledged commits. */
export function unkeptWalAdvice(node: string): string {
  return `That WAL may hold acknowledged commits, so the node keeps its data and tries again. To give those commits up, run "pg_replica reinit ${node}"`;
}

/**
 * Returns the sentence that says where the lost WAL was kept. The location comes in a notice before the `loss` entry.
 */
function whereKept({ history }: ControlState, name: string, fromLsn: Lsn): string {
  const notice = history.findLast(
    ({ fact }) => fact?.kind === "keptWal" && fact.node === name && fact.fromLsn === fromLsn,
  );
  const usual = `If the node could keep that WAL, it is in ${divergedWalDirectory} in its state directory.`;
  return notice?.text ?? usual;
}

const unflushedLoss =
  "No WAL on its disk was lost, but its crash may have lost the last commits that were made with synchronous_commit = off.";

function describeLoss(
  name: string,
  { fromLsn, endLsn }: CommandOf<"loss">,
  { bytes, transactions }: Loss,
  promised: boolean,
): string {
  const back = `Node ${name}, a former primary, is back.`;
  if (bytes === 0 && transactions === null) return `${back} ${unflushedLoss}`;
  if (bytes === 0) return `${back} Nothing that it had written was lost.`;
  const wal = `The ${bytes} bytes of WAL from ${fromLsn} to ${endLsn} did not reach its successor.`;
  if (transactions === 0) return `${back} No committed transaction was lost. ${wal}`;
  if (promised && transactions === null)
    return `${back} Quorum mode was in force, so of the acknowledged commits, only those that pg_replica.honor_synchronous_commit exempted can have been lost. ${wal}`;
  if (promised) return `${back} No acknowledged commit was lost, because quorum mode was in force. ${wal}`;
  if (transactions === null) return `${back} Committed transactions may have been lost; they were not counted. ${wal}`;
  return `${back} The failover lost ${transactions} of its committed transactions. ${wal}`;
}
