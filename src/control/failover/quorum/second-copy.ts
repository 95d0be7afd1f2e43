/** When commits wait for a standby, rather than continue on the primary alone, although `quorum.strict` is not set. */
import type { ControlState } from "../../state/control-state.js";
import type { QuorumPolicy } from "../../state/policy.js";
import type { Tags } from "../../state/tags.js";
import type { NodeView } from "../../view/node-view.js";

/** The primary and two standbys. With fewer, the loss of any one would stop writes. */
const leastDataNodes = 3;

/** The command that lets commits continue on the primary alone. */
export const chooseSingleCopy = "pg_replica config set quorum.strict=off";

/**
 * Maintenance is temporary, so it does not count against a node. Neither does a clone onto a new disk, during which the node has
 * no vote, and may be listed twice.
 * @param acks the number of standbys that commits wait for now. A cluster that is growing has none until one has caught up.
 */
function isMeantToKeep(
  policy: QuorumPolicy | undefined,
  dataNodes: ReadonlyArray<{ readonly name: string; readonly tags: Tags }>,
  acks: number,
): boolean {
  const eligible = new Set(dataNodes.flatMap(({ name, tags }) => (tags.nofailover || tags.nosync ? [] : name)));
  return policy?.strict === undefined && acks > 0 && eligible.size >= leastDataNodes;
}

/** The guarantee is not in force after an operator has accepted a loss, which includes a single copy until a standby has caught up. */
export function keepsSecondCopy({ members, leaving, durability, config }: ControlState): boolean {
  const dataNodes = members.filter(({ id, kind }) => kind === "data" && !leaving.includes(id));
  const { acks } = durability.target ?? durability;
  return durability.inForce !== null && isMeantToKeep(config?.document.quorum, dataNodes, acks);
}

/** True if commits wait rather than continue on the primary alone, by that default or under `quorum.strict`. */
export function isStrict({ members, policies, syncSet, synchronous }: NodeView): boolean {
  const dataNodes = members.filter(({ role }) => role !== "witness");
  const acks = synchronous === "quorum" ? (syncSet?.acks ?? 0) : 0;
  return policies?.quorum?.strict ?? isMeantToKeep(policies?.quorum, dataNodes, acks);
}
