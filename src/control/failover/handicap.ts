/** Judges from gossip which nodes would make a poor primary. An election chooses them last. */

import type { NodeId } from "../../raft/types.js";
import { hasSet } from "../durability/rules.js";
import type { Gossip } from "../peers/gossip.js";
import type { Member } from "../state/member.js";
import { failsToFollow, findsPortClosed } from "../values/node-facts.js";
import { byOrder } from "../values/order.js";
import { mayTakeOver, sortsDifferently } from "./collations.js";
import type { LeaderInput } from "./decisions.js";
import { heardWithin } from "./presence.js";

type Input = Pick<LeaderInput, "state" | "gossip" | "now">;

/** An unfit node is not expected to serve as the primary. One with another collation needs an operator's decision. */
export type Handicap = "fit" | "unfit" | "other-collation";

/** The smaller handicap comes first. */
export const compareHandicaps = byOrder<Handicap>("fit", "unfit", "other-collation");

export function handicapOf(input: Input, member: Member): Handicap {
  const own = ownHandicapOf(input, member);
  return own === "fit" && isOutOfReach(input, member) ? "unfit" : own;
}

/** The part of the handicap that does not depend on which nodes can connect to this one. */
export function ownHandicapOf(input: Omit<Input, "now">, member: Member): Handicap {
  if (sortsDifferently(input, member.id)) return "other-collation";
  return input.gossip.get(member.id)?.gossip.facts?.cannotBePromoted ? "unfit" : "fit";
}

/**
 * The handicap that the running primary expects a standby to have in an election. It uses the primary's own test of the
 * standby's port, because the other standbys may confirm that it is closed only after the primary is lost.
 */
export function expectedHandicapOf(input: Omit<Input, "now">, member: Member): Handicap {
  const own = ownHandicapOf(input, member);
  return own === "fit" && findsPortClosed(lastPrimaryOf(input)?.facts, member.id) ? "unfit" : own;
}

/**
 * The part of the handicap for which an election may discard WAL that only this node has. If logical replication has
 * relied on the node, that WAL may have left the cluster.
 */
export function handicapWorthLossOf(input: Input, member: Member): Handicap {
  const isReliedOn = lastPrimaryOf(input)?.reliedOn?.includes(member.id) ?? true;
  return isReliedOn && ownHandicapOf(input, member) !== "unfit" ? "fit" : handicapOf(input, member);
}

/**
 * True if the node's promotion would lose a replication slot. The last primary has the originals. This is no handicap, because a
 * slot is not worth a commit.
 */
export function lacksSlots({ state, gossip }: Omit<Input, "now">, id: NodeId): boolean {
  return id !== state.lastGranted?.holder && gossip.get(id)?.gossip.facts?.lacksSlots === true;
}

/** True for a running standby, other than the last primary, that could take over with every slot. */
export function keepsSlots(input: Input, member: Member): boolean {
  const { state, gossip } = input;
  const { id } = member;
  const isRunning = heardWithin(input, id, state.leaseMs) && gossip.get(id)?.gossip.role === "standby";
  return isRunning && id !== state.lastGranted?.holder && mayTakeOver(input, member) && !lacksSlots(input, id);
}

/** True if an election would rather have another node fetch this one's WAL than promote it. */
export function yieldsToOthers(input: Input, id: NodeId): boolean {
  if (sortsDifferently(input, id)) return true;
  return lacksSlots(input, id) && input.state.members.some((member) => keepsSlots(input, member));
}

function lastPrimaryOf({ state, gossip }: Omit<Input, "now">): Gossip | undefined {
  return gossip.get(state.lastGranted?.holder ?? 0)?.gossip;
}

/**
 * True if only an operator may switch over to this node. Unlike a failover, a switchover leaves the old primary running, and
 * it has to follow its successor.
 */
export function needsConsent(input: Input, member: Member): boolean {
  return failsToFollow(lastPrimaryOf(input)?.facts, member.id) || handicapOf(input, member) !== "fit";
}

/** True if no other server reaches this node's port, or too few could replicate from it to confirm its commits. */
function isOutOfReach(input: Input, { id }: Member): boolean {
  const { state, gossip } = input;
  const primary = lastPrimaryOf(input);
  // Without a set, never count the last primary as out of reach. Its port was closed while it was down, and the others
  // may not have tested it since.
  if (!hasSet(state.durability) && primary?.id === id) return false;
  // Without a set, trust the last primary if it found the port open. Another standby's failure may be that standby's
  // own fault, and passing over this node would lose commits.
  const hasTested = primary?.facts !== undefined && primary.unheard !== undefined;
  if (!hasSet(state.durability) && hasTested && !findsPortClosed(primary.facts, id)) return false;
  const others = state.members.flatMap((other): Gossip[] => {
    const reported = gossip.get(other.id)?.gossip;
    const isRunning = heardWithin(input, other.id, state.leaseMs) && reported?.role === "standby";
    return other.id !== id && isRunning ? [reported] : [];
  });
  const isUnable = hasSet(state.durability) ? failsToFollow : findsPortClosed;
  const unable = others.filter(({ facts }) => isUnable(facts, id));
  // Leave out the standbys that do not hear this node, because they have not tested its port.
  const able = others.filter((other) => !unable.includes(other) && other.unheard?.includes(id) !== true);
  return able.length < Math.min(Math.max(state.durability.acks, 1), able.length + unable.length);
}
