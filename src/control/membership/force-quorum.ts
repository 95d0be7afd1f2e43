/**
 * Builds the state of a new single-node cluster after the majority is permanently lost. It keeps the old history,
 * tokens and leases, so that stale ones are never mistaken for new.
 */

import type { LogIndex, Millis, NodeId } from "../../raft/types.js";
import { neededPositions, withoutSet } from "../durability/rules.js";
import { ControlError } from "../errors.js";
import { stateFeatures } from "../features.js";
import { abandonOperation } from "../operations/apply.js";
import { declaredLogicalSlots } from "../retention/slot-rules.js";
import type { ControlState } from "../state/control-state.js";
import { memberById } from "../state/queries.js";
import { noSlots, withoutLogicalSlots } from "../state/retention.js";
import { withMaintenanceOf } from "./maintenance.js";

export interface ForcedQuorum {
  readonly selfId: NodeId;
  /** The incarnation of the new state directory. */
  readonly incarnation: string;
  readonly clusterId: string;
  readonly index: LogIndex;
  readonly atMs: Millis;
  /**
   * Whether to revoke the poolers' keys. The operator decides: this node may have missed a revocation, but without
   * their keys the poolers stop.
   */
  readonly revokesPoolerKeys?: boolean | undefined;
}

/** @throws ControlError `bad-state`: this node is not in the state, or holds no data */
export function forceQuorum(state: ControlState, options: ForcedQuorum): ControlState {
  const { selfId, incarnation, clusterId, index, atMs } = options;
  const own = memberById(state, selfId);
  if (own === undefined || own.kind !== "data") {
    throw new ControlError("bad-state", `member ${selfId} is not a data node of this cluster`);
  }
  const gone = state.members.filter(({ id }) => id !== selfId).map(({ name }) => name);
  const text =
    `An operator ran force-quorum on node ${own.name}, which replaced cluster ${state.clusterId} with a new one. ` +
    `Commits that only the other nodes (${gone.join(", ")}) had are lost.`;
  const declared = declaredLogicalSlots(state);
  // Drop the restart permit, because the lost majority may have committed a claim that this node has not seen.
  const {
    restartPermit: _,
    // The operator has chosen this node, however it sorts text.
    collations: _collations,
    unapplied: _unapplied,
    ...kept
  } = stateFeatures.parts.reduce(
    (next, feature) => feature.afterForceQuorum?.(next, options.revokesPoolerKeys === true) ?? next,
    abandonOperation(state, "force-quorum", atMs),
  );
  return {
    ...kept,
    clusterId,
    // Maintenance ends, because the operator has chosen this node.
    members: [withMaintenanceOf(undefined, { ...own, incarnation })],
    handover: null,
    paused: false,
    leaving: [],
    // Revoke all join tokens, because this node may have missed a claim or a revocation.
    ...(state.joinTokens && { joinTokens: state.joinTokens.map((token) => ({ ...token, revoked: true })) }),
    // Forget the recorded logical slots. This node's log may be older than its data, from which their catalog rows may
    // be gone.
    ...((state.slots || declared.length > 0) && { slots: withoutLogicalSlots(state.slots ?? noSlots, declared) }),
    // The new cluster's first token is in a later term.
    ...(state.current && mayLoseCommits(state, selfId) && { lossAcceptedAt: { term: state.current.term, index } }),
    superseded: [...state.superseded, state.clusterId],
    // End the quorum guarantee, because no standby is left to uphold it. Quorum mode, if requested, resumes as nodes
    // join.
    durability: withoutSet(state.durability),
    history: [...state.history, { index, atMs, kind: "forceQuorum", token: null, node: own.name, text }],
  };
}

/** True even for the last primary that this node knows of, because the lost majority may have replaced it. */
export function mayLoseCommits({ members }: ControlState, selfId: NodeId): boolean {
  return members.some(({ id, kind }) => kind === "data" && id !== selfId);
}

/** Identifies a cluster. A field is null if the node has no cluster or no data yet. */
export interface ClusterIdentity {
  readonly clusterId: string | null;
  readonly systemIdentifier: string | null;
}

/** Whether the other cluster has the same database but is neither this cluster nor one of its predecessors. */
export function isCompeting(other: ClusterIdentity, own: ClusterIdentity, superseded: readonly string[]): boolean {
  const { clusterId, systemIdentifier } = other;
  if (clusterId === null || systemIdentifier !== own.systemIdentifier) return false;
  return clusterId !== own.clusterId && !superseded.includes(clusterId);
}

/** Whether quorum mode could have acknowledged a commit that this member does not have. */
export function mayLackAcknowledged({ durability }: ControlState, id: NodeId): boolean {
  return durability.inForce !== null && (neededPositions(durability) > 1 || !durability.members.includes(id));
}
