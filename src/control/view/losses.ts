/** The failovers that have lost commits, or may have, as `explain`, `doctor`, the page and the metrics report them. */
import type { Millis } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { Loss, Promotion } from "../state/promotion.js";
import { memberById, nodeName } from "../state/queries.js";
import { type Finding, warning } from "../values/findings.js";
import { compareTokens, type Token, tokensEqual } from "../values/token.js";

export interface LossView {
  /** The former primary, or "upstream". */
  readonly node: string;
  /** When the loss was reported. */
  readonly atMs: Millis;
  /** Null if unknown. */
  readonly transactions: number | null;
  /** What was lost, and where its WAL is. */
  readonly text: string;
  readonly advice: string;
  /** True for a day after the failover, and again after the former primary has measured the loss. */
  readonly isRecent: boolean;
}

const recentMs = 86_400_000;

type Report = Omit<LossView, "isRecent">;

/** Covers the losses that are still in the history, oldest first. */
export function lossViews(state: ControlState, wallMs: Millis): LossView[] {
  return [...state.promotions.flatMap((tenure) => tenureLoss(state, tenure) ?? []), ...forcedPromotions(state)]
    .sort((a, b) => a.atMs - b.atMs)
    .map((loss) => ({ ...loss, text: loss.text.replace(/\.$/, ""), isRecent: wallMs - loss.atMs < recentMs }));
}

function tenureLoss(state: ControlState, tenure: Promotion): Report | undefined {
  const { loss } = tenure;
  if (loss === undefined || !mayHaveLostCommits(tenure, loss)) return undefined;
  const { bytes, transactions } = loss;
  // A removed member's name is left only in the history.
  const opened = state.history.find(({ kind, token }) => kind === "opened" && tokensEqual(token, tenure.token));
  const node = opened?.node ?? nodeName(state, tenure.holder);
  const isLater = ({ token }: { token: Token | null }) => token !== null && compareTokens(token, tenure.token) > 0;
  if (loss.exact && bytes === 0) {
    const entry = state.history.find((event) => event.kind === "promote" && isLater(event));
    const advice = "They cannot be recovered. Use synchronous_commit = on for transactions that must survive a crash.";
    const text = `The crash of ${node} may have lost the last commits that were made with synchronous_commit = off.`;
    return entry && { node, transactions, atMs: entry.atMs, text, advice };
  }
  if (loss.exact) {
    const entry = state.history.find((event) => event.kind === "loss" && isLater(event) && event.loss?.bytes === bytes);
    const advice = "Read that WAL with pg_waldump.";
    return entry && { node, transactions, atMs: entry.atMs, text: entry.text, advice };
  }
  const [successor, ...later] = state.promotions.filter(isLater);
  // If the successor was abandoned and the node has continued its own history, it has nothing to count.
  const hasResumed = later.some(({ holder, parent }) => holder === tenure.holder && tokensEqual(parent, tenure.token));
  if (successor === undefined || hasResumed) return undefined;
  const entry = state.history.find(({ kind, token }) => kind === "promote" && tokensEqual(token, successor.token));
  const amount = bytes ? `at least ${bytes} bytes of WAL` : "the amount is unknown";
  const text = `The failover from ${node} may have lost commits (${amount}). Their WAL would be in pg_wal on ${node}.`;
  const advice =
    memberById(state, tenure.holder) === undefined
      ? "That member has been removed. If you still have its disk, read the WAL with pg_waldump."
      : `Start ${node}, which then counts them and keeps their WAL. Until then, do not erase its disk.`;
  return entry && { node, transactions, atMs: entry.atMs, text, advice };
}

function forcedPromotions({ history }: ControlState): Report[] {
  const advice = "Their WAL would be on the former upstream's primary.";
  return history
    .filter(({ fact }) => fact?.kind === "upstreamLoss")
    .map(({ atMs, text }) => ({ node: "upstream", transactions: null, atMs, text, advice }));
}

export function mayHaveLostCommits({ promised, hasOpened }: Promotion, { bytes, transactions, exact }: Loss): boolean {
  if (promised === true || transactions === 0) return false;
  if (exact && transactions === null) return true;
  // A promotion that was abandoned before it opened counts only if WAL is known to be missing.
  return (bytes ?? 0) > 0 || (!exact && hasOpened === true);
}

export function lossFindings(losses: readonly LossView[]): Finding[] {
  return losses
    .filter(({ isRecent }) => isRecent)
    .map(({ node, text, advice }) => warning("loss", node, text, `${advice} This warning ends after a day.`));
}

/** The total of the recent losses, or null if one of them is unknown. */
export function recentlyLostTransactions(losses: readonly LossView[]): number | null {
  const counts = losses.filter(({ isRecent }) => isRecent).map(({ transactions }) => transactions);
  return counts.reduce((sum, count) => (sum === null || count === null ? null : sum + count), 0);
}
