/** Whether the others can do without a node's vote. */
import type { Configuration, Millis, NodeId } from "../../raft/types.js";
import type { HeardGossip } from "../peers/heard.js";
import { majorityOf } from "../state/queries.js";

export interface Votes {
  readonly selfId: NodeId;
  readonly raft: Pick<Configuration, "voters" | "votersOutgoing">;
  readonly gossip: HeardGossip;
  /** Whether the node was seen within a lease. */
  readonly isAlive: (id: NodeId) => boolean;
  /** When this node's server exited. Others may have exited too, so nodes last seen before then do not count. */
  readonly sinceMs: Millis;
}

/**
 * Whether other nodes are running and need this node's vote to keep or promote a primary. A node whose server is down
 * is not counted, because it too may be about to attempt a start.
 */
export function isMissed({ selfId, raft, gossip, isAlive, sinceMs }: Votes): boolean {
  const runs = (id: NodeId) => id !== selfId && isAlive(id) && gossip.get(id)?.gossip.state !== "stopped";
  const runsStill = (id: NodeId) => runs(id) && (gossip.get(id)?.receivedAtMs ?? 0) >= sinceMs;
  return [raft.voters, raft.votersOutgoing].some(
    (voters) =>
      voters.includes(selfId) && voters.some(runs) && voters.filter(runsStill).length < majorityOf(voters.length),
  );
}
