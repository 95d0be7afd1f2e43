/**
 * Decides when the cluster's durability mode changes. The cluster configuration decides if it names a mode. Otherwise only the
 * primary's `pg_replica.synchronous` can, and only where it expresses a choice, so that a join, a failover or a restart changes nothing.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import { declaredSettings } from "../config/parameters.js";
import type { Heard, HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import type { Durability } from "../state/durability.js";
import { currentHolder } from "../state/queries.js";
import { canRecordChoice } from "./rules.js";

export type Mode = Durability["mode"];

export interface ModeInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  /** This node's own setting. */
  readonly configured: Mode;
  /** True if the setting is known to be more than the default. */
  readonly isSet: boolean;
  /** True if a reload has changed the setting, and the cluster has not adopted the change. */
  readonly isChanged: boolean;
  /** The last result of `objectorsOf` since that reload. */
  readonly objectors: readonly NodeId[];
  readonly gossip: HeardGossip;
  readonly now: Millis;
}

/** Returns the mode that this node should propose, or null. Proposing `async` in that mode records it as chosen. */
export function wantedMode(input: ModeInput): Mode | null {
  const { state, selfId, configured, isSet, isChanged } = input;
  if (proposerOf(state) !== selfId) return null;
  const declared = declaredSettings(state.config?.document).mode;
  const wanted = declared ?? configured;
  if (wanted === state.durability.mode) {
    return wanted === "async" && (declared !== undefined || isSet) && canRecordChoice(state) ? wanted : null;
  }
  if (declared !== undefined) return declared;
  if (wanted === "async") return isChanged && objectorsOf(input).length === 0 ? wanted : null;
  // A node that is down may be the one that says "async". That does not matter if the log shows that the cluster never chose it.
  const agrees = (setting?: Mode) => (setting === undefined ? canRecordChoice(state) : setting === "quorum");
  const isUnanimous = [...otherSettings(input).values()].every(agrees);
  return isChanged || (isUnanimous && (isSet || !state.durability.isChosen)) ? wanted : null;
}

/**
 * Returns the nodes that hold up this node's change to `async`: those that have said `quorum` since, and not `async` after that.
 * They still count once they are down. Otherwise their failure would complete the change, perhaps weeks later.
 */
export function objectorsOf(input: ModeInput): NodeId[] {
  if (!input.isChanged || input.configured !== "async") return [];
  const others = otherSettings(input);
  const asking = [...others.keys()].filter((id) => others.get(id) === "quorum");
  return [...new Set([...input.objectors, ...asking])].filter((id) => others.get(id) !== "async");
}

function proposerOf(state: ControlState): NodeId | null {
  return state.standby?.leader ?? (state.phase.kind === "steady" ? currentHolder(state) : null);
}

/** The setting is undefined if the node is silent, or if its server is down. */
function otherSettings({ state, selfId, gossip, now }: ModeInput): Map<NodeId, Mode | undefined> {
  const settingOf = (heard?: Heard) =>
    heard && now - heard.receivedAtMs <= state.leaseMs ? heard.gossip.synchronous : undefined;
  const others = state.members.filter(({ id, kind }) => id !== selfId && kind === "data");
  return new Map(others.map(({ id }) => [id, settingOf(gossip.get(id))]));
}

/** Returns a log message if this node is set to another mode than the cluster's, or null if they agree or soon will. */
export function modeDisagreement(input: ModeInput): string | null {
  const { state, configured, isSet } = input;
  const { mode } = state.durability;
  if (!isSet || configured === mode || proposerOf(state) === null || wantedMode(input) !== null) return null;
  if (declaredSettings(state.config?.document).mode !== undefined) return null;
  return `pg_replica.synchronous is "${configured}" on this node, but the cluster's mode is "${mode}" and applies to every node; to change it, run "pg_replica config set pg_replica.synchronous=${configured}"`;
}
