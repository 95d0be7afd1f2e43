/** Decides when a node only exchanges heartbeats, so that its agent can sleep longer (`consensus/raft-driver.ts`). */
import { leaseTimings } from "../../control/failover/lease.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Role } from "../../raft/types.js";
import type { Idle } from "./raft-driver.js";

export interface IdleInput {
  readonly state: Pick<ControlState, "phase" | "handover">;
  readonly leaseMs: number;
  readonly role: Role;
  /** The time since the last activity other than heartbeats. */
  readonly quietForMs: number;
  /** True if the agent or its server is stopping, or the agent has not caught up with the log. */
  readonly isBusy: boolean;
  /** `begun` is true if this tick started a renewal. */
  readonly lease: { readonly holds: boolean; readonly begun: boolean; readonly confirmedAgoMs: number };
}

/**
 * Returns the idle intervals, or null if a deadline may be near and every tick must check for it.
 *
 * In the steady state, two kinds of node are idle: a follower without the lease, and a leader whose own lease a quorum
 * has recently confirmed. That leader's five renewals per lease serve as heartbeats. Extra heartbeats would add no
 * information and would delay the next leader, whose wait counts from the last one.
 */
export function idleOf({ state, leaseMs, role, quietForMs, isBusy, lease }: IdleInput): Idle | null {
  if (isBusy || state.phase.kind !== "steady" || state.handover !== null) return null;
  const { renewEveryMs, electionTimeoutMs, probeEveryMs } = leaseTimings(leaseMs);
  // A follower that lost its connection may start an election in less than one renewal interval.
  if (quietForMs < electionTimeoutMs) return null;
  const isLeading = role === "leader" && lease.holds && lease.confirmedAgoMs <= probeEveryMs;
  const isFollowing = role === "follower" && !lease.holds;
  if (!isLeading && !isFollowing) return null;
  return { leadingMs: renewEveryMs, followingMs: electionTimeoutMs, isRoundNear: lease.begun };
}
