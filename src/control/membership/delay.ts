/** A standby with recovery_min_apply_delay counts as tagged nofailover, so that a failover leaves its delay alone. */
import type { Millis, NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { currentHolder } from "../state/queries.js";

/**
 * PostgreSQL ignores the setting on a primary, which must also be able to resume after a restart. A standby leader and the
 * only data node are exempt too, because the cluster cannot do without them.
 */
export function isDelayedStandby(state: ControlState, id: NodeId, delayMs: Millis): boolean {
  if (delayMs <= 0 || [currentHolder(state), state.lastGranted?.holder, state.standby?.leader].includes(id))
    return false;
  return state.members.some((member) => member.id !== id && member.kind === "data");
}

/** An election may need the final position of such a node, so it cannot keep a delay. */
export function confirmsCommits({ durability: { members, target } }: ControlState, id: NodeId): boolean {
  return members.includes(id) || target?.members.includes(id) === true;
}
