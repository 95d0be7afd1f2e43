/** For whom a primary whose server has ended waits before it gives the lease back (`src/agent/failover/exit-notice.ts`). */
import type { Millis } from "../raft/types.js";
import { expectedSuccessor } from "./handover.js";
import type { HeardGossip } from "./heard.js";
import { heardWithin } from "./positions.js";
import { tokensEqual } from "./token.js";
import type { ControlState, Token } from "./types.js";

/**
 * What a standby that does not answer adds to the outage: about as much as the second commit and the pledges that are saved. Counted
 * from the last answer: the more standbys, the longer their walsenders take to end, and their answers to be read.
 */
export const answerPatienceMs: Millis = 30;

/**
 * How many living standbys have not told where they stand at the end of `token`. In a switchover only the one counts that it names,
 * or that is preferred: with the shutdown checkpoint that one has everything, and is compared with nobody (`isBeyondCompare`).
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
