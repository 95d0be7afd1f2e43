/** A stopped node in maintenance becomes a learner until it returns (docs/internals/protocol.md section 13). */
import type { NodeId } from "../../raft/types.js";
import { canSync, hasSet } from "../durability/rules.js";
import type { ControlState } from "../state/control-state.js";
import { currentHolder, isReleased, majorityOf, memberById, nodeName } from "../state/queries.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";
import { heardWithin, isActive } from "./presence.js";

/**
 * True if the node gives up its vote when it stops, as one in maintenance does in asynchronous mode. In quorum mode
 * every vote is kept, because the number of copies of a commit is derived from the voters.
 * Enforces invariant quorum-keeps-votes.
 */
export function surrendersVote(state: ControlState, id: NodeId): boolean {
  const isAsynchronous = state.durability.mode === "async" && !hasSet(state.durability);
  return isAsynchronous && memberById(state, id)?.maintenance !== undefined;
}

/** True if the node should not be a voter at the moment. */
export function isAway(input: LeaderInput, id: NodeId): boolean {
  const { state, gossip, now, raft } = input;
  if (!surrendersVote(state, id)) return false;
  const reported = gossip.get(id)?.gossip;
  if (reported?.stopping === true || reported?.state === "stopped") return true;
  return now - raft.electedAtMs > state.leaseMs && !isActive(input, id) && !heardWithin(input, id, state.leaseMs);
}

export function surrenderVote(input: LeaderInput): LeaderAction | null {
  const { state, raft } = input;
  const holder = currentHolder(state);
  // Keep all voters unless the primary is renewing and staying, because a failover needs every vote that it can get.
  if (holder === null || isReleased(state) || input.silence !== null || state.handover !== null) return null;
  if (!raft.voters.includes(holder) || raft.votersOutgoing.length > 0) return null;
  const id = raft.voters.find((voter) => isAway(input, voter) && leavesMajority(input, voter));
  if (id === undefined) return null;
  if (id === input.selfId) {
    const text = `this node is stopping for maintenance: handing Raft leadership to ${nodeName(state, holder)}`;
    return { type: "transfer", to: holder, text };
  }
  const text = `${nodeName(state, id)} is stopped for maintenance and gives up its vote until it returns`;
  return { type: "confChange", change: { transition: "auto", ops: [{ type: "addLearner", id }] }, text };
}

export function leavesMajority(input: LeaderInput, leaving: NodeId): boolean {
  const rest = input.raft.voters.filter((id) => id !== leaving);
  return rest.filter((id) => isActive(input, id)).length >= majorityOf(rest.length);
}

/** True if entering quorum mode now would report a guarantee that no standby backs, because votes are surrendered. */
export function postponesQuorumMode({ state, raft }: LeaderInput): boolean {
  if (hasSet(state.durability)) return false;
  const others = state.members.filter(({ id }) => id !== currentHolder(state));
  return (
    others.some(({ id, maintenance }) => maintenance !== undefined && raft.learners.includes(id)) &&
    !others.some((member) => canSync(member) && raft.voters.includes(member.id))
  );
}
