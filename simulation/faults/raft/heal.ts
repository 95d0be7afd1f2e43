/** The end of the faults. */

import type { NodeId } from "../../../src/raft/types.js";
import { start } from "../../world/machines/startup.js";
import type { World } from "../../world/machines/world.js";

/** Repairs the network and starts every node. Returns the voter that the faults leave deaf, or 0. */
export function heal(world: World): NodeId {
  world.healed = true;
  const deaf = whoStaysDeaf(world);
  world.network.heal(deaf);
  world.firewall.clear();
  for (const node of world.nodes) if (node !== undefined && node.raft === null) start(world, node);
  return deaf;
}

/** Often picks the leader, which the others must then replace although they still receive its messages. */
function whoStaysDeaf(world: World): NodeId {
  const { knobs, layer, nodes, operationsRandom: random } = world;
  const changes = Number.isFinite(Math.min(knobs.membershipEveryMs, knobs.jointSplitEveryMs));
  const fixedMembers = !changes && !layer.runner;
  if (!knobs.deafAfterFaults || !fixedMembers || knobs.initialVoters < 3) return 0;
  // A deaf voter and a lost one could be a majority.
  if (nodes.some((node) => node !== undefined && (node.halted || node.rolledBack !== null))) return 0;
  world.marks.deafAfterFaults++;
  const leader = world.leader();
  return leader !== null && random.chance(0.5) ? leader.id : random.integer(1, knobs.initialVoters);
}
