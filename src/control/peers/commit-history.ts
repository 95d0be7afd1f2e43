/** When a primary made its commits, as far as its gossip tells. All times are by the receiver's clock. */
import type { Millis } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";
import type { Gossip } from "./gossip.js";

/** The commits that end after the previous mark, up to `lsn`, were made between `afterMs` and `byMs`. */
export interface CommitMark {
  readonly lsn: Lsn;
  readonly afterMs: Millis;
  readonly byMs: Millis;
}

export interface CommitHistory {
  readonly token: Token;
  /** Oldest first, and never empty. The first has a start only if the node was seen becoming the primary. */
  readonly marks: readonly CommitMark[];
  /** When the primary last reported its commits, and how far it had written. */
  readonly heardMs: Millis;
  readonly writeLsn: Lsn;
  /** When it was last seen working. Ages are counted up to this time, so that its own failure does not add to them. */
  readonly workedMs: Millis;
}

export type CommitTimes = Pick<CommitHistory, "token" | "marks" | "workedMs">;

/** Two marks are merged once their age is this many times their length. A year of commits leaves about 200 marks. */
const precision = 8;

/** @param previous the node's previous gossip, and the history up to then */
export function noteCommits(
  previous:
    | { readonly gossip: Gossip; readonly receivedAtMs: Millis; readonly commits?: CommitHistory | undefined }
    | undefined,
  reported: Gossip,
  atMs: Millis,
): CommitHistory | undefined {
  const before = previous?.commits;
  const { role, token, writeLsn, commitLsn } = reported;
  if (role !== "primary" || token === null || writeLsn === null) return before;
  if (commitLsn === undefined) return undefined;
  const last = before?.marks.at(-1);
  if (before === undefined || last === undefined || !tokensEqual(before.token, token)) {
    const wasInRecovery =
      previous?.gossip.role === "promoting" ||
      (previous?.gossip.role === "standby" && !tokensEqual(previous.gossip.token, token));
    // A history is part of the view, and JSON has no infinity.
    const afterMs = wasInRecovery ? previous.receivedAtMs : Number.MIN_SAFE_INTEGER;
    const marks = [{ lsn: commitLsn, afterMs, byMs: atMs }];
    return { token, marks, heardMs: atMs, writeLsn, workedMs: atMs };
  }
  const isWorking = reported.lease !== null && (reported.unresponsive !== true || writeLsn !== before.writeLsn);
  const workedMs = isWorking ? atMs : before.workedMs;
  const marks =
    compareLsn(commitLsn, last.lsn) > 0
      ? [...thinned(before.marks, workedMs), { lsn: commitLsn, afterMs: before.workedMs, byMs: workedMs }]
      : before.marks;
  return { token, marks, heardMs: atMs, writeLsn, workedMs };
}

function thinned(marks: readonly CommitMark[], nowMs: Millis): readonly CommitMark[] {
  for (let at = 1; at < marks.length; at += 1) {
    const { afterMs } = marks[at - 1] as CommitMark;
    const { lsn, byMs } = marks[at] as CommitMark;
    if ((byMs - afterMs) * precision <= nowMs - byMs)
      return [...marks.slice(0, at - 1), { lsn, afterMs, byMs }, ...marks.slice(at + 1)];
  }
  return marks;
}

/** Bounds the age of the oldest commit that a standby at `lsn` lacks. Both are 0 if it has all that were reported. */
export function ageOfMissing({ marks, workedMs }: CommitTimes, lsn: Lsn): { leastMs: Millis; mostMs: Millis } {
  const mark = marks.find((mark) => compareLsn(mark.lsn, lsn) > 0);
  return { leastMs: workedMs - (mark?.byMs ?? workedMs), mostMs: workedMs - (mark?.afterMs ?? workedMs) };
}
