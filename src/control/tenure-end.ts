/** For whom a primary whose server has ended waits before it gives the lease back (`src/agent/tenure-end.ts`). */
import type { Millis, NodeId } from "../raft/types.js";
import type { HeardGossip } from "./heard.js";
import { tokensEqual } from "./token.js";
import type { ControlState, Token } from "./types.js";

/** What a standby that does not answer adds to the outage: about as much as the second commit and the pledges that are saved. */
export const answerPatienceMs: Millis = 30;

/** Every living standby, or the one that a switchover names, has told where it stands at the end of `token`. */
export function haveAllAnswered(
  { handover }: ControlState,
  token: Token | null,
  gossip: HeardGossip,
  isAlive: (id: NodeId) => boolean,
): boolean {
  const target = handover?.target ?? null;
  return [...gossip].every(([id, { gossip: said }]) => {
    const isAwaited = said.role === "standby" && isAlive(id) && (target === null || id === target);
    return !isAwaited || tokensEqual(said.endOf ?? null, token);
  });
}
