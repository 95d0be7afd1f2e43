/**
 * Decides when a proxy stops keeping its clients waiting for a primary, and gives them an error instead. Each agent says whether
 * a change of primary is making progress, and the proxy keeps the time. A wrong decision costs a client an error or a longer
 * wait, but cannot send it to a wrong server.
 */

import { isPromotionAdvancing } from "../../../control/failover/switchover.js";
import { lastAdvanceMs } from "../../../control/peers/advance.js";
import type { HeardGossip } from "../../../control/peers/heard.js";
import type { ControlState } from "../../../control/state/control-state.js";
import { currentHolder, majorityOf } from "../../../control/state/queries.js";
import { tokensEqual } from "../../../control/values/token.js";
import type { Millis } from "../../../raft/types.js";

/**
 * What an agent expects, from the best case to the worst. A proxy believes the best that it hears, because a node that is cut off
 * knows nothing of the others' progress.
 */
export const outlooks = ["progress", "serving", "standby", "paused", "stalled", "no-majority"] as const;
export type Outlook = (typeof outlooks)[number];

/** How long clients wait for a primary in any case. This outlasts an outage of 10 s and the reconnections after it. */
export const patienceMs = 16_000;
/** How long they wait after the last sign of progress. An election can stand still for 10 s while it misses a member. */
export const standstillMs = 12_000;
/** How long they wait if no agent has an outlook, as in 0.9.0, because a slow promotion then looks like any other outage. */
export const blindPatienceMs = 60_000;
/** A controller that was itself frozen needs this long to hear from the agents again. */
const recheckMs = 3000;

export interface OutlookInput {
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  readonly now: Millis;
}

/** Spans several rounds of gossip. */
function recentMs({ leaseMs }: ControlState): Millis {
  return Math.max(3000, leaseMs / 4);
}

export function outlookOf(input: OutlookInput): Outlook {
  const { state, gossip, now } = input;
  if (state.standby !== undefined) return "standby";
  const holder = gossip.get(currentHolder(state) ?? 0);
  const silentMs = now - (holder?.receivedAtMs ?? Number.NEGATIVE_INFINITY);
  // A restart in place may take the majority with it.
  if (silentMs < (holder?.gossip.restartWaitMs ?? 0)) return "progress";
  if (!hearsMajority(input)) return "no-majority";
  if (state.phase.kind !== "steady") return isElectionAdvancing(input) ? "progress" : "stalled";
  if (holder !== undefined && silentMs <= recentMs(state)) {
    if (state.handover !== null || holder.gossip.state === "stopping") return "progress";
    if (holder.gossip.lease !== null && holder.gossip.role === "primary") return "serving";
  }
  if (state.paused) return "paused";
  const failoverAfterMs = state.leaseMs + (holder?.gossip.failoverDelayMs ?? 0);
  return silentMs > recentMs(state) && silentMs <= failoverAfterMs ? "progress" : "stalled";
}

/** A node that has stopped for maintenance may have given up its vote. */
function hearsMajority({ state, gossip, now }: OutlookInput): boolean {
  const isHeard = (id: number) => now - (gossip.get(id)?.receivedAtMs ?? Number.NEGATIVE_INFINITY) <= state.leaseMs;
  const voters = state.members.filter(({ id, tags, maintenance }) => !tags.novote && (!maintenance || isHeard(id)));
  return voters.filter(({ id }) => isHeard(id)).length >= majorityOf(voters.length);
}

/** Further elections and promotions are no progress by themselves, because they can fail for ever. */
function isElectionAdvancing(input: OutlookInput): boolean {
  const { state, gossip, now } = input;
  if (now - lastAdvanceMs(state, gossip) <= recentMs(state) || isPromotionAdvancing(input)) return true;
  const chosen = gossip.get(currentHolder(state) ?? 0);
  if (chosen === undefined || now - chosen.receivedAtMs > state.leaseMs) return false;
  // The chosen node waits for the former lease to end.
  if (state.phase.kind === "promoted") return true;
  // Before the end of recovery, it waits only for pre_promote, which has a time limit. Afterwards, it waits for a repair.
  return tokensEqual(chosen.gossip.promotionWait?.token ?? null, state.current) && chosen.gossip.writeLsn === null;
}

/** The clients have not logged in, so these name no node and no address. */
const reasons = {
  serving: "this proxy cannot reach the primary",
  standby: "the cluster has no primary, because it is a standby cluster",
  paused: "the cluster has no primary, and automatic failover is paused",
  stalled: "the cluster has no primary, and no node is ready to take over",
  "no-majority": "the cluster has no primary, because a majority of its nodes cannot be reached",
  unknown: "the cluster has no primary",
  unheard: "no primary is known, because this proxy cannot reach any node",
};

/** The clock of a proxy's wait for a primary. */
export class Outage {
  #servedAtMs = Number.NEGATIVE_INFINITY;
  #progressAtMs = Number.NEGATIVE_INFINITY;
  #waitingSinceMs: Millis | null = null;

  /** Notes that the primary was writable at this time. */
  served(atMs: Millis): void {
    this.#servedAtMs = Math.max(this.#servedAtMs, atMs);
  }

  /** Call while clients need not wait, or wait for a planned pause. */
  end(): void {
    this.#waitingSinceMs = null;
  }

  /**
   * Call repeatedly while clients wait. Returns the text of their error, or null if they are to go on waiting.
   * @param heard the outlook of each agent that answers
   */
  refusal(heard: ReadonlyArray<Outlook | undefined>, now: Millis): string | null {
    this.#waitingSinceMs ??= now;
    if (this.#servedAtMs === Number.NEGATIVE_INFINITY) this.#servedAtMs = now;
    const best = outlooks.find((one) => heard.includes(one)) ?? (heard.length > 0 ? "unknown" : "unheard");
    if (best === "progress") {
      this.#progressAtMs = now;
      return null;
    }
    const dueMs = Math.max(
      this.#servedAtMs + (best === "unknown" ? blindPatienceMs : patienceMs),
      this.#progressAtMs + standstillMs,
      this.#waitingSinceMs + recheckMs,
    );
    return now < dueMs ? null : reasons[best];
  }
}
