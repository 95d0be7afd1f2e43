/** Tracks when a standby last got closer to the end of its primary's WAL. The time limits of a WAL handover count from then. */
import type { Millis } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { isElectable } from "../state/queries.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import { type Token, tokensEqual } from "../values/token.js";
import type { Gossip } from "./gossip.js";

/** A standby gossips no new position during an attempt to pledge, which takes up to 5 s. A longer standstill is real. */
export const replayStallMs: Millis = 7000;

/** The highest positions under `token`. A standby that restarts and repeats its work makes no progress. */
export interface Advance {
  readonly token: Token;
  readonly handedLsn: Lsn;
  readonly replayLsn: Lsn;
  /** When either last rose, by the receiver's clock. */
  readonly atMs: Millis | null;
}

export function noteAdvance(before: Advance | undefined, gossip: Gossip, nowMs: Millis): Advance | undefined {
  const { role, token, replayLsn, handedLsn = "0/0" } = gossip;
  if (role !== "standby" || token === null || replayLsn === null) return before;
  if (before === undefined || !tokensEqual(before.token, token)) return { token, handedLsn, replayLsn, atMs: null };
  const higher = (old: Lsn, lsn: Lsn) => (lsn !== old && compareLsn(lsn, old) > 0 ? lsn : old);
  const [handed, replayed] = [higher(before.handedLsn, handedLsn), higher(before.replayLsn, replayLsn)];
  if (handed === before.handedLsn && replayed === before.replayLsn) return before;
  return { token, handedLsn: handed, replayLsn: replayed, atMs: nowMs };
}

/** When a possible successor last received or replayed WAL of the last primary, or negative infinity. */
export function lastAdvanceMs(
  { members, lastGranted, promotions }: ControlState,
  gossip: ReadonlyMap<number, { readonly advance?: Advance | undefined }>,
): Millis {
  // If the promotion after a long WAL handover fails, the handover must not have used up the time for the next election.
  const sources = [lastGranted, promotions.findLast(({ hasOpened }) => hasOpened === true)];
  const times = members.filter(isElectable).flatMap(({ id }) => {
    const advance = gossip.get(id)?.advance;
    const counts =
      advance && sources.some((source) => source && source.holder !== id && tokensEqual(source.token, advance.token));
    return counts ? (advance.atMs ?? []) : [];
  });
  return Math.max(...times);
}
