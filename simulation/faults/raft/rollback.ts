/**
 * Disks that are restored to an older image (R51). This is injected only where the product promises to detect it: all
 * nodes are reachable, and the leader that counted the lost entries is still in office.
 */

import type { PersistentState } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Disk } from "../../world/disk/disk.js";
import { haltRolledBack } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import { detectionElectionTimeouts } from "../../world/machines/startup.js";
import type { World } from "../../world/machines/world.js";
import { type Committed, mayLose } from "./tolerance.js";

/** May roll the disk back before a restart. Returns true if it did. */
export function rolledBack(world: World, node: SimulatedNode, committed: Committed | undefined): boolean {
  const { knobs, diskRandom } = world;
  if (world.faultsPaused || !diskRandom.chance(knobs.rollbackChance)) return false;
  const { older } = node.disk;
  const leader = world.leader();
  if (older === null || leader === null || !mayBeNoticed(world, node, leader)) return false;
  if (!mayLose(world, node, committed) || !world.injects("rollback", node.id)) return false;
  world.marks.diskRolledBack++;
  world.note(`the disk of node ${node.id} is rolled back`);
  world.observer.rolledBack(node.id);
  const forgotten = node.disk.read();
  node.disk.rollBack(older);
  world.layer.runner?.disks.rolledBack(node.id);
  node.rolledBack = { leaderTerm: leader.term, forgotten };
  world.network.unite();
  world.layer.runner?.reconnect(leader.id, node.id);
  world.faultsPausedUntilMs = world.nowMs + detectionElectionTimeouts * knobs.electionTimeoutMs;
  world.after(world.faultsPausedUntilMs - world.nowMs, "check rollback", () => checkRollback(world, node));
  return true;
}

/** True if the leader that counted the lost entries and all other nodes are running. */
function mayBeNoticed(world: World, node: SimulatedNode, leader: SimulatedNode): boolean {
  const { disk } = node;
  const progress = leader.status?.progress.find(({ id }) => id === node.id);
  const older = disk.older;
  if (progress === undefined || older === null || leader.term !== disk.hardState.term) return false;
  if (progress.match <= older.snapshot.index + older.entries.length) return false;
  return world.nodes.every(
    (other) =>
      other === undefined || other === node || other.halted || (other.running && other.pausedUntilMs <= world.nowMs),
  );
}

/** Halts the node if the leader has changed or the node is about to vote. R51 does not cover these cases. */
export function endIfUnproven(world: World, node: SimulatedNode): boolean {
  if (node.rolledBack === null) return false;
  const { leaderTerm } = node.rolledBack;
  const { role, term, vote } = node.seen;
  const { hardState } = node.disk;
  const votes = term === hardState.term && vote !== hardState.vote;
  const waits = role === "follower" && term <= leaderTerm && !votes;
  if (waits && world.leader()?.term === leaderTerm) return false;
  world.marks.rolledBackUnproven++;
  haltRolledBack(world, node);
  return true;
}

function checkRollback(world: World, node: SimulatedNode): void {
  if (node.halted || node.rolledBack === null) return;
  if (endIfUnproven(world, node)) return;
  // An agent may not have opened its log yet. With an image from before the node joined, it waits to be added again.
  const runsNoRaft = node.raft === null;
  // Detection is impossible if the node was paused, or if late appends have restored its log.
  if (runsNoRaft || node.pausedUntilMs > world.nowMs || holdsAgain(node.disk, node.rolledBack.forgotten)) {
    world.marks.rolledBackUnproven++;
    haltRolledBack(world, node);
    return;
  }
  throw new Violation("rollback-unnoticed", `node ${node.id} still runs on a disk that was rolled back`);
}

function holdsAgain(disk: Disk, { hardState, snapshot, entries }: PersistentState): boolean {
  const last = entries.at(-1) ?? snapshot;
  return (
    disk.hardState.term >= hardState.term &&
    (disk.snapshot.index >= last.index || disk.termAt(last.index) === last.term)
  );
}
