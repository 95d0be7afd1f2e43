/** For whom a primary whose server has ended waits before it gives the lease back (`src/agent/tenure-end.ts`). */
import type { Millis, NodeId } from "../raft/types.js";
import type { HeardGossip } from "./heard.js";
import { tokensEqual } from "./token.js";
import type { ControlState, Token } from "./types.js";

/**
 * What a standby that does not answer adds to the outage: about as much as the second commit and the pledges that are saved. Counted
 * from the last answer: the more standbys, the longer their walsenders take to end, and their answers to be read.
 */
export const answerPatienceMs: Millis = 30;

/** How many living standbys have not told where they stand at the end of `token`; in a switchover only the one that it names counts. */
export function countUnanswered(
  { handover }: ControlState,
  token: Token | null,
  gossip: HeardGossip,
  isAlive: (id: NodeId) => boolean,
): number {
  const target = handover?.target ?? null;
  return [...gossip].filter(([id, { gossip: said }]) => {
    const isAwaited = said.role === "standby" && isAlive(id) && (target === null || id === target);
    return isAwaited && !tokensEqual(said.endOf ?? null, token);
  }).length;
}
