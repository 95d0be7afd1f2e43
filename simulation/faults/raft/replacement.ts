/** Lost and damaged disks. The node halts and is replaced under a new ID. Every possible configuration keeps a majority. */

import type { ConfOp } from "../../../src/raft/types.js";
import { type Damage, damages } from "../../world/disk/disk-image.js";
import { halt, haltedMembers } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import { addMachine } from "../../world/machines/startup.js";
import type { World } from "../../world/machines/world.js";
import { rolledBack } from "./rollback.js";
import { type Committed, mayLose } from "./tolerance.js";

/** @returns false when the node must not start. */
export function readDisk(world: World, node: SimulatedNode, committed: Committed | undefined): boolean {
  const { knobs, diskRandom: random, marks } = world;
  if (rolledBack(world, node, committed)) return true;
  const exposed =
    !world.healed && (knobs.diskLossChance > 0 || knobs.damageChance > 0) && mayLose(world, node, committed);
  if (exposed && random.chance(knobs.diskLossChance) && world.injects("diskLoss", node.id)) {
    marks.diskLost++;
    halt(world, node, "lost", "its disk is lost");
    return false;
  }
  const damage =
    exposed && random.chance(knobs.damageChance) && world.injects("damage", node.id)
      ? random.pick<Damage | "snapshot">([...damages, "snapshot"])
      : null;
  if (node.disk.recover(damage, random)) {
    if (damage !== null) marks.damageHarmless++;
    return true;
  }
  if (damage === "snapshot") marks.snapshotDamageRefused++;
  else marks.damageRefused++;
  halt(world, node, "damaged", `its disk is damaged (${damage})`);
  return false;
}

/** One step of replacing a member that halted; true when there was one to take. */
export function replaceHalted(world: World): boolean {
  const leader = world.leader();
  const config = leader?.status?.config;
  if (leader === null || config === undefined || world.layer.runner) return false;
  const halted = haltedMembers(world, [...config.voters, ...config.learners])[0];
  if (halted === undefined) return false;
  if (config.votersOutgoing.length > 0) return true;
  const substitute = config.learners.find((id) => world.nodes[id]?.halted === false);
  const ops: ConfOp[] = [{ type: "remove", id: halted }];
  if (config.voters.includes(halted)) {
    if (substitute !== undefined) ops.unshift({ type: "addVoter", id: substitute });
    else {
      const id = addMachine(world);
      if (id !== 0) {
        world.changeConfiguration(leader, { transition: "auto", ops: [{ type: "addLearner", id }] });
        return true;
      }
    }
  }
  const { ok } = world.changeConfiguration(leader, { transition: "auto", ops });
  if (ok && substitute !== undefined) world.marks.memberReplaced++;
  return true;
}
