/**
 * Which mode the members' settings ask for. A mode belongs to the cluster and is committed; `pg_replica.synchronous` is a
 * setting of each node. So the primary's value counts, but what protects commits ends only when somebody has changed it there
 * and nobody else asks for it any more: a failover to a node with another setting must not end it.
 */
import type { Millis, NodeId } from "../raft/types.js";
import type { HeardGossip } from "./heard.js";
import { currentHolder } from "./membership.js";
import type { ControlState, Durability } from "./types.js";

export type Mode = Durability["mode"];

export interface ModeInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  /** This node's own setting. */
  readonly configured: Mode;
  /** An operator changed it to that, here; else it may never have been touched, and those who ask for another be away. */
  readonly isChanged: boolean;
  readonly gossip: HeardGossip;
  readonly now: Millis;
}

/** What the primary should propose; null: nothing. */
export function wantedMode(input: ModeInput): Mode | null {
  const { state, selfId, configured, isChanged } = input;
  if (state.phase.kind !== "steady" || currentHolder(state) !== selfId) return null;
  if (configured === state.durability.mode) return null;
  if (configured === "quorum") return "quorum";
  return isChanged && !isAskedForElsewhere(input) ? "async" : null;
}

function isAskedForElsewhere({ state, selfId, gossip, now }: ModeInput): boolean {
  return state.members.some(({ id }) => {
    const heard = gossip.get(id);
    if (id === selfId || heard === undefined || now - heard.receivedAtMs > state.leaseMs) return false;
    return heard.gossip.synchronous === "quorum";
  });
}

/** For the log of a node whose setting is not what the cluster does; null when they agree, or when it only takes time. */
export function modeDisagreement(input: ModeInput): string | null {
  const { state, selfId, configured } = input;
  const { mode } = state.durability;
  if (state.phase.kind !== "steady" || configured === mode || currentHolder(state) === null) return null;
  const own = `pg_replica.synchronous is "${configured}" on this node, and the cluster is in ${mode} mode`;
  if (currentHolder(state) === selfId) {
    if (configured === "quorum") return null;
    return isAskedForElsewhere(input)
      ? `${own} as long as another member's setting says "quorum"`
      : `${own}; use the same setting on all nodes, or, to leave quorum mode, set "quorum" here and reload, then set "async" and reload again`;
  }
  return `${own}: the primary's setting applies; use the same setting on all nodes`;
}
