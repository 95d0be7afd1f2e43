/**
 * A node has no vote between the exit of its vote-only agent and the start of the next agent. After a restore or a
 * failover, several standbys reach that point together, so they take turns to leave the primary its majority.
 */
import type { Configuration, Millis, NodeId } from "../../raft/types.js";
import type { HeardGossip } from "../peers/heard.js";
import { majorityOf } from "../state/queries.js";

/** The longest wait for a turn, and for another node's next agent, which may never start. */
export const exitTurnTimeoutMs = 10_000;

export interface ExitTurnInput {
  readonly selfId: NodeId;
  /** Null while the cluster is stopped or is choosing a primary. */
  readonly primary: NodeId | null;
  readonly raft: Pick<Configuration, "voters" | "votersOutgoing">;
  readonly gossip: HeardGossip;
  readonly now: Millis;
  readonly isConnected: (id: NodeId) => boolean;
  /** True if this agent is too new to conclude anything from a node's silence. */
  readonly isNew: boolean;
  /** True once the other nodes have had time to see `stopping` in this node's gossip. */
  readonly isAnnounced: boolean;
}

export function isTurnToExit(input: ExitTurnInput): boolean {
  const { selfId, raft } = input;
  if (!isPrimaryRunning(input)) return true;
  return [raft.voters, raft.votersOutgoing].every((voters) => {
    if (!voters.includes(selfId)) return true;
    const votes = voters.filter((id) => id !== selfId).map((id) => voteOf(input, id));
    const majority = majorityOf(voters.length);
    const canWaitingHelp = votes.filter((vote) => vote !== "down").length >= majority;
    return !canWaitingHelp || votes.filter((vote) => vote === "stays").length >= majority;
  });
}

/** Without a running primary there is no lease to keep, and clients are waiting for the servers to start. */
function isPrimaryRunning({ selfId, primary, gossip, isConnected, isNew }: ExitTurnInput): boolean {
  if (primary === null || primary === selfId) return false;
  const reported = gossip.get(primary)?.gossip;
  return reported === undefined ? isNew : isConnected(primary) && reported.role !== "stopped";
}

function voteOf(input: ExitTurnInput, id: NodeId): "stays" | "awaited" | "down" {
  const heard = input.gossip.get(id);
  if (heard === undefined) return input.isNew ? "awaited" : "down";
  const { state, held, stopping } = heard.gossip;
  const takesTurns = state === "rejoining" || held !== undefined;
  if (!input.isConnected(id))
    return takesTurns && input.now - heard.receivedAtMs < exitTurnTimeoutMs ? "awaited" : "down";
  if (!takesTurns) return "stays";
  // The lowest ID goes first. Until the other node has seen the announcement, it may exit in reliance on this one.
  return input.isAnnounced && (stopping !== true || id > input.selfId) ? "stays" : "awaited";
}
