/** When a node has nothing to do but to hear and to be heard, so that its agent may sleep longer (`raft-driver.ts`). */
import { leaseTimings } from "../../control/lease.js";
import type { ControlState } from "../../control/types.js";
import type { Role } from "../../raft/types.js";
import type { Idle } from "../consensus/raft-driver.js";

export interface IdleInput {
  readonly state: Pick<ControlState, "phase" | "handover">;
  readonly leaseMs: number;
  readonly role: Role;
  /** Since anything but heartbeats happened. */
  readonly quietForMs: number;
  /** The agent or its server is ending, or the agent has not caught up with the log yet. */
  readonly isBusy: boolean;
  /** `begun`: a renewal, with this tick. */
  readonly lease: { readonly holds: boolean; readonly begun: boolean; readonly confirmedAgoMs: number };
}

/**
 * Null: a deadline may be near, and is looked for with each tick. The steady state has two idle nodes: who follows and holds
 * nothing, and the leader that holds the lease and has lately been confirmed by a quorum, which therefore hears it. The rounds
 * of its renewals are heartbeats, five in a lease: others in between would tell nobody anything, and would only make the next
 * leader wait longer, who counts from the last one.
 */
export function idleOf({ state, leaseMs, role, quietForMs, isBusy, lease }: IdleInput): Idle | null {
  if (isBusy || state.phase.kind !== "steady" || state.handover !== null) return null;
  const { renewEveryMs, electionTimeoutMs, probeEveryMs } = leaseTimings(leaseMs);
  // A follower that lost its connection may wait for less than a renewal's time until it asks for votes.
  if (quietForMs < electionTimeoutMs) return null;
  const isLeading = role === "leader" && lease.holds && lease.confirmedAgoMs <= probeEveryMs;
  const isFollowing = role === "follower" && !lease.holds;
  if (!isLeading && !isFollowing) return null;
  return { leadingMs: renewEveryMs, followingMs: electionTimeoutMs, isRoundNear: lease.begun };
}
