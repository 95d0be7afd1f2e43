/**
 * Decides which standbys a primary waits for between its server's exit and releasing the lease
 * (`src/agent/failover/exit-notice.ts`).
 */
import type { Millis } from "../../raft/types.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";
import { expectedSuccessor } from "./handover.js";
import { heardWithin } from "./positions.js";

/**
 * The most that a silent standby adds to the outage, which is about what the second commit and the pledges would cost.
 * It counts from the last response, because more standbys take longer to disconnect and respond.
 */
export const answerPatienceMs: Millis = 30;

/**
 * Counts the live standbys that have not reported their final position under `token`. In a switchover only the named or
 * preferred standby counts: with the shutdown checkpoint it has all WAL and needs no comparison (`isBeyondCompare`).
 */
export function countUnanswered(state: ControlState, token: Token | null, gossip: HeardGossip, now: Millis): number {
  const { handover, leaseMs } = state;
  const target = handover === null ? null : (handover.target ?? expectedSuccessor({ state, gossip, now }));
  return [...gossip].filter(([id, { gossip: said }]) => {
    const isAwaited =
      said.role === "standby" && heardWithin({ gossip, now }, id, leaseMs) && (target === null || id === target);
    return isAwaited && !tokensEqual(said.endOf ?? null, token);
  }).length;
}
