/**
 * What a switchover must keep if nobody has agreed to a loss. The primary asks here until it stops, whatever has requested the
 * switchover, because its checkpoints and its drain can take minutes.
 */

import type { LeaderInput } from "../failover/decisions.js";
import { howToGiveUpRetained, lacksRetained } from "../failover/full-volume.js";
import { activeOperation } from "../operations/progress.js";
import type { ControlState } from "../state/control-state.js";
import { currentHolder, nodeName } from "../state/queries.js";
import { isAutomatic } from "./updates.js";

/** The operation that has requested the switchover in progress, if any. */
function requester(state: ControlState) {
  return state.handover?.step === undefined ? undefined : activeOperation(state);
}

/**
 * Returns why the target of an automatic switchover must not be promoted, or null. The target may have made room since the
 * request, but gives up nothing more once it knows of it.
 * @param isForRoom true if the primary has just requested a switchover, which the state records only from protocol 6 on
 */
export function whyTargetWouldLose(input: Pick<LeaderInput, "state" | "gossip">, isForRoom: boolean): string | null {
  const { handover } = input.state;
  // An operator's failover is always forced.
  if (handover === null || handover.target === null || handover.drain?.force === true) return null;
  const operation = requester(input.state);
  if (!isForRoom && !handover.isAutomatic && !(operation && isAutomatic(operation))) return null;
  const name = nodeName(input.state, handover.target);
  if (lacksRetained(input, handover.target))
    return isForRoom ? howToGiveUpRetained(name) : `${name} lacks a replication slot or unarchived WAL`;
  const applied = input.gossip.get(handover.target)?.gossip.applied ?? 0;
  return applied < handover.atIndex ? `${name} has not learned of the switchover` : null;
}

/** Returns why the switchover in progress is canceled if unlogged tables have rows, or null if it may empty them. */
export function refusalForUnloggedRows(state: ControlState): string | null {
  const why = "it would empty unlogged tables";
  const plan = requester(state)?.plan;
  if (plan?.kind === "rollingRestart" && plan.keepsUnloggedRows)
    return `${why}. Run "pg_replica restart ${nodeName(state, currentHolder(state) ?? 0)} --in-place"`;
  const { handover } = state;
  if (!handover?.isAutomatic && !handover?.keepsUnloggedRows) return null;
  const candidate = handover.target === null ? "" : ` --candidate ${nodeName(state, handover.target)}`;
  return `${why}. To accept that, run "pg_replica switchover${candidate}"`;
}
