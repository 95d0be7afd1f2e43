/** Whether a failover could succeed if a live but unresponsive primary gave up its lease. */

import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet, neededPositions } from "../durability/rules.js";
import type { Gossip } from "../peers/gossip.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import { majorityOf, memberById } from "../state/queries.js";
import { tokensEqual } from "../values/token.js";
import { mayTakeOver } from "./collations.js";
import { judgeLag, type LagLimits, primaryEnd } from "./lag.js";

export interface ReplacementInput extends LagLimits {
  readonly state: ControlState;
  readonly selfId: NodeId;
  readonly voters: readonly NodeId[];
  /** Includes this node's own gossip. */
  readonly gossip: HeardGossip;
  readonly nowMs: Millis;
}

type Node = Pick<Gossip, "id" | "role" | "token" | "storageVerified"> &
  Partial<Pick<Gossip, "receiveLsn" | "replayLsn">>;

/** Returns the reason why no healthier node could take over, or null if one could. */
export function whyNoReplacement(input: ReplacementInput): string | null {
  const { state, selfId, voters, gossip, nowMs } = input;
  const heard = [...gossip.values()].flatMap((report) =>
    nowMs - report.receivedAtMs <= state.leaseMs ? [report.gossip] : [],
  );
  if (isPaused(input, heard)) return "automatic failover is paused";
  // Ignore the storage result of a node that does not hear this one, because it has not been asked to check.
  const asked = heard.map(({ storageVerified, ...node }) =>
    storageVerified === undefined || node.unheard?.includes(selfId) ? node : { ...node, storageVerified },
  );
  const alive: readonly Node[] = [...asked, ...heardByOthers(input, heard)];

  const isQuorumMode = hasSet(state.durability);
  const electors = isQuorumMode ? state.durability.members : voters;
  // Count standbys whether or not they stream, because the WAL receivers of a hung primary's standbys time out.
  const standbys = alive.filter(
    ({ id, role, token }) =>
      id !== selfId && electors.includes(id) && role === "standby" && tokensEqual(token, state.current),
  );
  const eligible = standbys.filter(({ id }) => mayTakeOver(input, memberById(state, id)));
  if (eligible.length === 0) return "no standby is eligible for promotion";

  const candidates = eligible.filter(canWrite);
  if (candidates.length === 0) return "no standby has confirmed that its storage responds";
  if (alive.filter((node) => voters.includes(node.id) && canWrite(node)).length < majorityOf(voters.length)) {
    return "no majority of the nodes has responsive storage";
  }
  if (isQuorumMode) {
    const isEnough = standbys.filter(canWrite).length >= neededPositions(state.durability);
    return isEnough ? null : "too few synchronous standbys are available";
  }
  if (candidates.some((node) => isWithinLag(input, node))) return null;
  return `every standby exceeds pg_replica.maximum_lag${input.maximumLagOnFailover < 0 ? "_time" : ""}_on_failover`;
}

/** Members that are cut off from this node but not from its peers. Nothing more is known, so they are presumed healthy. */
function heardByOthers({ state, selfId, gossip, nowMs }: ReplacementInput, heard: readonly Gossip[]): Node[] {
  // Wait two leases before believing the peers, which notice a lost member a little later than this node.
  const isCutOff = (id: NodeId) => nowMs - (gossip.get(id)?.receivedAtMs ?? 0) > 2 * state.leaseMs;
  return state.members
    .filter(
      ({ id }) => isCutOff(id) && heard.some((peer) => peer.id !== selfId && peer.unheard?.includes(id) === false),
    )
    .map(({ id, kind }) => ({ id, role: kind === "data" ? "standby" : "stopped", token: state.current }));
}

/**
 * Whether failover is paused, according to the node that has applied the most. A node with a stalled disk cannot apply
 * a pause or resume.
 */
function isPaused({ state, selfId, gossip }: ReplacementInput, alive: readonly Gossip[]): boolean {
  const ownApplied = gossip.get(selfId)?.gossip.applied ?? 0;
  const ahead = alive.filter(({ applied }) => applied > ownApplied);
  return ahead.sort((a, b) => b.applied - a.applied)[0]?.paused ?? state.paused;
}

/**
 * False only if the node reports that its storage is not verified. Nodes without a server do not check
 * their storage, and are presumed healthy.
 */
function canWrite({ storageVerified }: Node): boolean {
  return storageVerified !== false;
}

function isWithinLag(input: ReplacementInput, standby: Node): boolean {
  const end = primaryEnd({ ...input, outageSinceMs: input.nowMs });
  return [standby.receiveLsn, standby.replayLsn].some(
    (lsn) => lsn === undefined || !judgeLag(input, end, lsn ?? "0/0").tooFar,
  );
}
