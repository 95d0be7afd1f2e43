/** Compares this node's volumes with those of the other members. */
import type { NodeId } from "../../../raft/types.js";
import type { HeardGossip } from "../../peers/heard.js";
import type { ControlState } from "../../state/control-state.js";
import { isElectable } from "../../state/queries.js";
import { isLost, isTablespace, type VolumeId, type VolumeRecord } from "./condition.js";

export interface VolumesInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  readonly gossip: HeardGossip;
  readonly records: readonly VolumeRecord[];
}

/** Uses the member's last gossip, however old. A member that has sent none is presumed to have the volume. */
export function lacks({ gossip }: Pick<VolumesInput, "gossip">, member: NodeId, volume: VolumeId): boolean {
  return gossip.get(member)?.gossip.missingVolumes?.includes(volume) === true;
}

/**
 * Returns the lost volumes that disqualify this node. A tablespace that every node lacks is not among them, because the
 * cluster can still serve its other data, as a single server would.
 */
export function disqualifying(input: VolumesInput): VolumeRecord[] {
  const others = input.state.members.filter(({ id, kind }) => kind === "data" && id !== input.selfId);
  return input.records.filter((record) => isLost(record) && others.some(({ id }) => !lacks(input, id, record.id)));
}

/** Returns the other members that are not known to lack any of the volumes that disqualify this node. */
export function completeMembers(input: VolumesInput): NodeId[] {
  const needed = disqualifying(input);
  return input.state.members
    .filter((member) => member.id !== input.selfId && isElectable(member))
    .filter((member) => needed.every(({ id }) => !lacks(input, member.id, id)))
    .map(({ id }) => id);
}

/** True if an operator has accepted data loss in the current election, and no complete standby is running. */
export function isLossAccepted(input: VolumesInput, nowMs: number): boolean {
  const { state, gossip } = input;
  if (state.phase.kind !== "recruit" || !state.phase.allowDataLoss) return false;
  return !completeMembers(input).some((id) => {
    const heard = gossip.get(id);
    return heard?.gossip.role === "standby" && nowMs - heard.receivedAtMs <= state.leaseMs;
  });
}

/** Returns a tablespace whose data a rewind or a copy from `source` would delete from this node. */
export function endangeredBy(input: VolumesInput, source: NodeId): VolumeRecord | undefined {
  const isHere = ({ condition }: VolumeRecord) => condition === "present" || condition === "stale";
  return input.records.find(
    (record) => isTablespace(record.id) && record.holdsData && isHere(record) && lacks(input, source, record.id),
  );
}
