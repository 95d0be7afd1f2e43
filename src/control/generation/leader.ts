/** What the Raft leader does in place of the failover table while an operation has stopped the cluster. */
import type { LeaderAction, LeaderInput } from "../failover/decisions.js";
import { membershipChange } from "../membership/voters.js";
import type { ClusterStop } from "./record.js";
import { hasStoppedWriting } from "./rules.js";

export function whileStopped(input: LeaderInput, { operation, isForced }: ClusterStop): LeaderAction {
  // No renewal is accepted after the stop was forced, so this is the wait that precedes a grant.
  if (isForced && !hasStoppedWriting(input.state) && input.mayGrant.ok) {
    return { type: "propose", command: { type: "leaseEnded", operation } };
  }
  return membershipChange(input) ?? { type: "wait", text: `operation ${operation} has stopped the cluster` };
}
