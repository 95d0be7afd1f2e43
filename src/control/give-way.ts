/**
 * Raft needs only a majority of the voters, but a failover needs particular nodes. A leader that cannot reach them
 * passes the leadership on to a voter that may.
 */
import type { Millis, NodeId } from "../raft/types.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";
import { majorityOf, nodeName } from "./membership.js";
import { heardWithin, isActive } from "./positions.js";
import { holderWaitMs } from "./sufficiency.js";

type Transfer = Extract<LeaderAction, { type: "transfer" }>;

/** The waits of an election start again with each leader, so they must end first. */
export function giveWayAfterMs(leaseMs: Millis): Millis {
  return holderWaitMs(leaseMs) + Math.max(leaseMs, 2000);
}

/** Applies when the cluster has been without a primary for too long. */
export function giveWay(input: LeaderInput): Transfer | null {
  const { state, raft, now } = input;
  const sinceMs = state.phase.kind === "steady" ? Math.max(input.suspectAtMs, raft.electedAtMs) : input.phaseSinceMs;
  return now - sinceMs > giveWayAfterMs(state.leaseMs) ? toBetterConnected(input) : null;
}

/** Returns a transfer to a voter that hears a member which this leader does not, or null if there is none. */
export function toBetterConnected(input: LeaderInput): Transfer | null {
  const { state, raft, selfId } = input;
  const unheard = state.members.flatMap(({ id }) => (id === selfId || heardWithin(input, id, state.leaseMs) ? [] : id));
  const mayDoBetter = (id: NodeId) => {
    // Before 0.4.0, a leader that cannot be dialed gets a voter's Raft messages but not its reports.
    if (unheard.includes(id)) return input.gossip.has(id) && !input.reports.has(id);
    const own = input.gossip.get(id)?.gossip.unheard;
    if (own === undefined || unheard.every((other) => own.includes(other))) return false;
    return raft.voters.filter((voter) => !own.includes(voter)).length >= majorityOf(raft.voters.length);
  };
  // Going round in the order of IDs gives every such voter its turn.
  const inTurn = [...raft.voters.filter((id) => id > selfId), ...raft.voters.filter((id) => id < selfId)];
  const to = inTurn.find((id) => isActive(input, id) && mayDoBetter(id));
  if (to === undefined) return null;
  const names = unheard.map((id) => nodeName(state, id)).join(", ");
  return { type: "transfer", to, text: `no contact with ${names}: handing Raft leadership to ${nodeName(state, to)}` };
}
