/**
 * Whether a standby could accept writes without the help of the present primary, in quorum mode. The `failover` command may stop
 * that primary without a checkpoint, and its crash recovery can take minutes.
 */

import type { NodeId } from "../../raft/types.js";
import { canSync, neededPositions } from "../durability/rules.js";
import type { Member } from "../state/member.js";
import { currentHolder, majorityOf, nodeName } from "../state/queries.js";
import { failsToFollow } from "../values/node-facts.js";
import type { LeaderInput } from "./decisions.js";
import { heardWithin, onlyVotes } from "./presence.js";
import { bindingPolicy, mayStandIn, strongestSet } from "./quorum/sync-set.js";

/**
 * Returns why a successor would have to wait for the primary's return, or null.
 * @param target null for any standby
 */
export function whySuccessorWouldWait(
  input: Pick<LeaderInput, "state" | "gossip" | "now">,
  voters: readonly NodeId[],
  target: NodeId | null,
): string | null {
  const { state, gossip } = input;
  const { durability } = state;
  // Commits wait for no standby. Either there is no set, or no standby is in it and so none is a candidate.
  if (durability.acks === 0) return null;
  const holder = currentHolder(state);
  const isUp = (id: NodeId) => id !== holder && heardWithin(input, id, state.leaseMs) && !onlyVotes(input, id);
  const isStandby = (id: NodeId) => isUp(id) && gossip.get(id)?.gossip.role === "standby";
  const missing = durability.members.filter((id) => id !== holder && !isStandby(id));
  const running = durability.members.length - 1 - missing.length;
  const standbys = state.members.filter((member) => canSync(member) && isStandby(member.id));
  const policy = bindingPolicy(state);
  const standIns = state.members.filter((member) => mayStandIn(policy, member) && isStandby(member.id));
  const canCommit = (successor: Member) => {
    const works = (id: NodeId) => id === successor.id || !failsToFollow(gossip.get(id)?.gossip.facts, successor.id);
    const others = [...standbys, ...standIns].filter((other) => other !== successor && works(other.id));
    // With a majority that works, a successor may reduce the set to itself.
    const mayCommitAlone = voters.filter((id) => isUp(id) && works(id)).length >= majorityOf(voters.length);
    const set = strongestSet(policy ?? {}, successor, others, voters);
    return set !== null && (set.acks > 0 || mayCommitAlone);
  };
  const successors = standbys.filter(({ id }) => target === null || id === target);
  // A candidate that is not running has a refusal of its own.
  if (successors.length === 0 || (running >= neededPositions(durability) && successors.some(canCommit))) return null;
  const cause =
    missing.length === 0
      ? "too few other nodes could confirm its commits"
      : `${missing.map((id) => nodeName(state, id)).join(", ")} cannot take part`;
  const successor = target === null ? "a standby" : nodeName(state, target);
  return `${successor} could not accept writes until ${nodeName(state, holder ?? 0)} is back: ${cause}`;
}
