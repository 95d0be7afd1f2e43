/** What can happen to a running machine: a crash, a pause, a change of its clock rate, or a halt for good. */

import type { NodeId } from "../../../src/raft/types.js";
import { EventKind } from "../../engine/event-kind.js";
import type { Scope } from "../../engine/scope.js";
import type { Halt } from "./layer.js";
import type { SimulatedNode } from "./simulated-node.js";
import type { World } from "./world.js";

/** Keeps rates strictly inside the bound despite rounding. */
export const rateMargin = 0.9999;

/** A clock changes its rate, within the bound: temperature, or a time daemon that slews it. */
export function changeClockRate(world: World, node: SimulatedNode): void {
  // The length of a suspension was computed with the current rate.
  if (node.pausedUntilMs > world.nowMs) return;
  world.marks.clockRateChanged++;
  node.setClockRate(1 + world.clockRandom.between(-1, 1) * world.knobs.clockRateBound * rateMargin, world.nowMs);
}

/** A null `scope` is drawn at random. `cache` is "machine" if the disk's unsynced data may be lost. */
export function crash(world: World, node: SimulatedNode, scope: Scope | null = null, cache = scope): void {
  if (!node.running) return;
  world.layer.runner?.inspect(node);
  // The node may have committed entries earlier in this event.
  world.observe(node);
  world.marks.crash++;
  const whole = scope === null ? world.crashRandom.chance(world.knobs.hostCrashChance) : scope === "machine";
  if (whole) world.marks.machineCrash++;
  if (world.knobs.rollbackChance > 0 && world.crashRandom.chance(0.5)) {
    node.disk.keepImage();
    world.layer.runner?.disks.keepImage(node.id);
  }
  node.disk.crash(world.diskRandom, cache ?? (whole ? "machine" : "agent"));
  node.die();
  if (whole) node.machineLife++;
  world.note(`crash of ${whole ? "machine" : "agent"} ${node.id}`);
  world.layer.runner?.nodeCrashed(node, whole ? "machine" : "agent");
  const afterMs = world.healed
    ? world.knobs.electionTimeoutMs / 10
    : world.crashRandom.exponential(world.knobs.restartMeanMs);
  world.queue.push(world.nowMs + afterMs, EventKind.restart, node.id, node.life, undefined);
  tellPeers(world, node.id);
}

/** Most peers notice that the connection has closed. */
export function tellPeers(world: World, lost: NodeId): void {
  for (const other of world.nodes) {
    if (other === undefined || other.id === lost || other.raft === null) continue;
    if (world.crashRandom.chance(0.7)) peerLost(world, other, lost, world.crashRandom.exponential(2));
  }
}

export function peerLost(world: World, node: SimulatedNode, peer: NodeId, afterMs: number): void {
  world.queue.push(world.nowMs + afterMs, EventKind.peerLost, node.id, node.life, peer);
}

export function pause(world: World, node: SimulatedNode, forMs: number): void {
  world.marks.pause++;
  const fromMs = Math.max(node.pausedUntilMs, world.nowMs);
  const untilMs = Math.max(fromMs, world.nowMs + forMs);
  node.pausedUntilMs = untilMs;
  world.note(`pause of agent ${node.id} until ${untilMs.toFixed(3)}`);
  if (world.crashRandom.chance(world.knobs.suspendChance)) {
    world.marks.suspend++;
    node.suspend(untilMs - fromMs);
  }
  world.effect(node.pausedUntilMs);
}

export function halt(world: World, node: SimulatedNode, why: Halt, text: string): void {
  world.note(`node ${node.id} halts: ${text}`);
  node.halted = true;
  world.layer.runner?.disks.halted(node.id, why);
}

/** Halts a node that has detected its rollback. */
export function stopRolledBack(world: World, node: SimulatedNode): void {
  world.marks.rolledBackStopped++;
  haltRolledBack(world, node);
}

export function haltRolledBack(world: World, node: SimulatedNode): void {
  node.die();
  world.layer.runner?.nodeCrashed(node, "agent");
  halt(world, node, "rolled back", "its disk was rolled back");
  tellPeers(world, node.id);
}

/** The voters and learners that never come back. */
export function haltedMembers(world: World, members: readonly number[]): number[] {
  return members.filter((id) => world.nodes[id]?.halted === true);
}
