/** Who has to hear a node's gossip at once, and how long the others may do without (`courier.ts`). Pure. */
import { currentHolder, tokensEqual } from "../../control/index.js";
import type { ControlState, Token } from "../../control/types.js";
import type { Millis, NodeId } from "../../raft/types.js";

export interface Audience {
  /** Who decides by it or acts on it, and hears news at once. */
  readonly concerned: ReadonlySet<NodeId>;
  /** The others hear a repetition no sooner than this after the last one. */
  readonly othersAfterMs: Millis;
}

export interface AudienceInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  /** 0: none is known. */
  readonly leader: NodeId;
  /** The newest tenure that this node knows to have ended. */
  readonly ended: Token | null;
}

/** Of a lease, within which everybody has to be heard of: a little less than lies between two repetitions of an idle node. */
const quietShare = 0.7;

/**
 * Null: everybody. What a primary has written, and its end, everybody has to know; a standby's news are for who leads and who has the
 * lease. In a failover it keeps from telling the others more often than at rest, the next primary too: that one would have a message
 * from each node to read, again and again, while it is being promoted.
 */
export function audienceOf({ state, selfId, leader, ended }: AudienceInput): Audience | null {
  const holder = currentHolder(state);
  if (leader === 0 || holder === selfId) return null;
  const isSteady = state.phase.kind === "steady";
  const isFailover = !isSteady || tokensEqual(ended, state.current);
  return {
    concerned: new Set(isSteady && holder !== null ? [leader, holder] : [leader]),
    othersAfterMs: isFailover ? quietShare * state.leaseMs : 0,
  };
}
