/**
 * Raft needs only a majority of the voters, but a failover needs particular nodes. A leader that cannot reach them
 * passes the leadership on to a voter that may. Enforces invariant majority-makes-progress.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import { majorityOf, nodeName, unopenedPromotions } from "../state/queries.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";
import { holderWaitMs } from "./lease.js";
import { heardWithin, isActive } from "./presence.js";
import { longStall, whyCommitsWait } from "./quorum/set-change.js";

type Transfer = Extract<LeaderAction, { type: "transfer" }>;

/**
 * How long a stuck leader keeps its role. This outlasts the waits of an election, which start again with each leader.
 */
export function giveWayAfterMs(leaseMs: Millis): Millis {
  return holderWaitMs(leaseMs) + Math.max(leaseMs, 2000);
}

/**
 * Passes the leadership on when the cluster has been without a primary, or the primary without its standbys, for too
 * long.
 */
export function giveWay(input: LeaderInput): Transfer | null {
  const { state, raft, now } = input;
  // If commits wait, count only from when this leader could have reduced the set. A new leader would restart the
  // standbys' timers.
  const reducedAtMs = Math.max(...input.unsyncedSinceMs.values()) + longStall * state.leaseMs;
  const lostAtMs = now + input.failoverDelayMs - (input.silence?.observedMs ?? 0);
  const stuckSinceMs = Math.min(lostAtMs, ...(whyCommitsWait(input) === null ? [] : [reducedAtMs]));
  const steadySinceMs = Math.max(stuckSinceMs, raft.electedAtMs);
  const sinceMs = state.phase.kind === "steady" ? steadySinceMs : input.phaseSinceMs;
  return now - sinceMs > giveWayAfterMs(state.leaseMs) ? toBetterConnected(input) : null;
}

/**
 * Passes the leadership on after two promotions in a row have failed. `giveWay` misses that case, because the phase
 * keeps changing. Each leader makes one attempt of its own, and offers the leadership only for a lease, so that a
 * transfer that fails does not prevent the next attempt.
 * @param overdueMs how long ago the promoted node should have opened
 */
export function giveWayAfterAttempts(input: LeaderInput, overdueMs: Millis): Transfer | null {
  const { state, raft } = input;
  const hasTried = state.current?.term === raft.term && unopenedPromotions(state).length >= 2;
  return hasTried && overdueMs <= state.leaseMs ? toBetterConnected(input) : null;
}

/** Whether the gossip of either node says that it does not hear the other. */
function arePartitioned({ gossip }: LeaderInput, a: NodeId, b: NodeId): boolean {
  const misses = (listener: NodeId, other: NodeId) => gossip.get(listener)?.gossip.unheard?.includes(other) === true;
  return misses(a, b) || misses(b, a);
}

/** True if, as the leader, this node would lack a majority or a member that the present leader has. */
export function isWorseConnected(input: LeaderInput, id: NodeId): boolean {
  const { state, raft, selfId } = input;
  const isLinked = (other: NodeId) => heardWithin(input, other, state.leaseMs) && !arePartitioned(input, selfId, other);
  return !hasMajority(input, id) || raft.voters.some((other) => isLinked(other) && arePartitioned(input, id, other));
}

function hasMajority({ raft: { voters }, gossip }: LeaderInput, id: NodeId): boolean {
  const unheard = gossip.get(id)?.gossip.unheard ?? [];
  return voters.filter((voter) => !unheard.includes(voter)).length >= majorityOf(voters.length);
}

/** Returns a transfer to a voter that is in contact with a member which this leader is not, or null if there is none. */
export function toBetterConnected(input: LeaderInput): Transfer | null {
  const { state, raft, selfId } = input;
  const isSilent = (id: NodeId) => !heardWithin(input, id, state.leaseMs);
  const unheard = state.members.flatMap(({ id }) =>
    id !== selfId && (isSilent(id) || arePartitioned(input, selfId, id)) ? id : [],
  );
  const mayDoBetter = (id: NodeId) => {
    if (isSilent(id)) return false;
    const own = input.gossip.get(id)?.gossip.unheard;
    return own !== undefined && unheard.some((other) => !own.includes(other)) && hasMajority(input, id);
  };
  // Going round in the order of IDs gives every such voter its turn.
  const inTurn = [...raft.voters.filter((id) => id > selfId), ...raft.voters.filter((id) => id < selfId)];
  const to = inTurn.find((id) => isActive(input, id) && mayDoBetter(id));
  if (to === undefined) return null;
  const names = unheard.map((id) => nodeName(state, id)).join(", ");
  return { type: "transfer", to, text: `no contact with ${names}: handing Raft leadership to ${nodeName(state, to)}` };
}
