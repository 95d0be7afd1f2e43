/** Finds the times in which a primary accepted no writes and yet kept its role. No other entry of the history tells of those. */

import type { Millis } from "../../raft/types.js";
import { protocolOf } from "../consensus/protocol.js";
import type { ControlState } from "../state/control-state.js";
import type { CommandBody } from "../state/entries.js";
import { type Token, tokensEqual } from "../values/token.js";
import { areCommitsStalled } from "./waiting.js";

/** What one observation of an open primary says about its writes. */
export interface WriteSample {
  readonly token: Token;
  readonly isLeaseLive: boolean;
  /** As in `Lapses`. */
  readonly lapsedMs: Millis;
  readonly oldestCommitWaitMs: Millis;
}

export interface Outage {
  /** More than 1 if several had to share an entry. */
  readonly count: number;
  readonly lapsedMs: Millis;
  /** How long commits waited for standbys. */
  readonly stalledMs: Millis;
}

const shortestMs: Millis = 1000;
/** The history is short, and must still hold a day's losses while the network flaps. */
const entriesPerHour = 5;
const hourMs: Millis = 3_600_000;

export class Outages {
  #last: WriteSample | null = null;
  #current: Outage | null = null;
  #ended: Outage | null = null;
  #takenAtMs: readonly Millis[] = [];

  /** Call once for each observation. An outage that ends with a new token is dropped, because the failover has its own entries. */
  note(sample: WriteSample): void {
    const last = this.#last;
    this.#last = sample;
    if (last === null || !tokensEqual(last.token, sample.token)) {
      this.#current = null;
      return;
    }
    const lapsedMs = Math.max(0, sample.lapsedMs - last.lapsedMs);
    const stalledMs = areCommitsStalled(sample.oldestCommitWaitMs) ? sample.oldestCommitWaitMs : 0;
    const current = this.#current;
    if (lapsedMs > 0 || stalledMs > 0) {
      this.#current = {
        count: 1,
        lapsedMs: lapsedMs + (current?.lapsedMs ?? 0),
        stalledMs: Math.max(stalledMs, current?.stalledMs ?? 0),
      };
    } else if (current !== null && sample.isLeaseLive) {
      this.#current = null;
      if (Math.max(current.lapsedMs, current.stalledMs) >= shortestMs) this.#end(current);
    }
  }

  /** Commits also wait during a lapse, so only the longer of the two times counts. */
  #end({ lapsedMs, stalledMs }: Outage): void {
    const durationMs = Math.max(lapsedMs, stalledMs);
    const hasLapsed = lapsedMs >= shortestMs;
    const earlier = this.#ended ?? { count: 0, lapsedMs: 0, stalledMs: 0 };
    this.#ended = {
      count: earlier.count + 1,
      lapsedMs: earlier.lapsedMs + (hasLapsed ? durationMs : 0),
      stalledMs: earlier.stalledMs + (hasLapsed ? 0 : durationMs),
    };
  }

  /** Returns the outages that have ended since the last result, or null if there are none or the history has no room yet. */
  take(nowMs: Millis): Outage | null {
    const ended = this.#ended;
    if (ended === null) return null;
    const recent = this.#takenAtMs.filter((atMs) => nowMs - atMs < hourMs);
    if (recent.length >= entriesPerHour) return null;
    this.#takenAtMs = [...recent, nowMs];
    this.#ended = null;
    return ended;
  }
}

/** Anonymous readers see this text. */
export function outageNotice(state: ControlState, node: string, { count, lapsedMs, stalledMs }: Outage) {
  const seconds = `about ${Math.round((lapsedMs + stalledMs) / 1000)} s`;
  const duration = count === 1 ? `for ${seconds}` : `${count} times, for ${seconds} in all`;
  const causes = [lapsedMs > 0 && "its lease was not renewed", stalledMs > 0 && "commits waited for standbys"];
  const cause = causes.filter(Boolean).join(" or ");
  const text = `Writes on node ${node} were interrupted ${duration}, because ${cause}. It remained the primary.`;
  return { type: "notice", text, ...(protocolOf(state) >= 7 && { fact: { kind: "outage" } }) } satisfies CommandBody;
}
