/** Hands an event to the machine or process that it is for. */

import { RolledBackError } from "../../src/raft/errors.js";
import type { Message, NodeId, RaftNode } from "../../src/raft/types.js";
import type { AppMessage } from "../../src/transport/types.js";
import { checkLeaseHold, checkStall } from "../checks/raft/leaders.js";
import { EventKind, eventNames } from "../engine/event-kind.js";
import { mix } from "../engine/random.js";
import { endIfUnproven } from "../faults/raft/rollback.js";
import type { DiskWrite } from "../world/disk/disk.js";
import { stopRolledBack } from "../world/machines/lifecycle.js";
import { pump, synced, written } from "../world/machines/node-loop.js";
import type { SimulatedNode } from "../world/machines/simulated-node.js";
import { scheduleTick, start } from "../world/machines/startup.js";
import type { Job, World } from "../world/machines/world.js";
import { eventLine } from "./dump.js";

/** Handles the event that was last taken from the queue. */
export function dispatch(world: World): void {
  const { kind, life, payload, node: id, timeMs } = world.queue;
  world.hash = mix(mix(world.hash, (timeMs * 1000) | 0), (kind << 8) | id);
  world.trace?.add(eventLine(world, kind, id, payload));
  world.eventRandom.enter(id, kind >= EventKind.layer ? (payload as Job).name : (eventNames[kind] as string));
  if (id === 0) {
    (payload as Job).run();
    return;
  }
  const node = world.nodes[id] as SimulatedNode;
  if (kind === EventKind.restart) {
    if (node.raft === null && node.life === life) start(world, node);
  } else if (kind === EventKind.machine) {
    if (node.machineLife === life) (payload as Job).run();
  } else if (node.running) handleAgent(world, node, kind, life, payload);
}

/** @param life the process lifetime that the event belongs to or, for an application message, its sender */
function handleAgent(world: World, node: SimulatedNode, kind: number, life: number, payload: unknown): void {
  if (kind !== EventKind.deliver && kind !== EventKind.deliverLayer && node.life !== life) return;
  if (node.pausedUntilMs > world.nowMs) {
    // A paused process handles its events in order when it resumes.
    world.queue.push(node.pausedUntilMs, kind, node.id, life, payload);
    return;
  }
  const { raft } = node;
  if (raft === null) {
    if (kind === EventKind.layer) (payload as Job).run();
    return;
  }
  if (endIfUnproven(world, node)) return;
  const driver = world.layer.runner?.driverOf(node);
  switch (kind) {
    case EventKind.tick:
      raft.tick(node.now(world.nowMs));
      scheduleTick(world, node);
      pump(world, node);
      world.observe(node);
      checkStall(world, node);
      checkLeaseHold(world, node);
      break;
    case EventKind.deliver:
      if (driver !== undefined) driver.step(payload as Message);
      else deliver(world, node, raft, payload as Message);
      break;
    case EventKind.deliverLayer:
      world.layer.runner?.message(node, life, payload as AppMessage);
      break;
    case EventKind.written:
      written(world, node, payload as DiskWrite);
      break;
    case EventKind.synced:
      synced(world, node);
      break;
    case EventKind.peerLost:
      (driver ?? raft).reportUnreachable(payload as NodeId);
      pump(world, node);
      break;
    case EventKind.layer:
      (payload as Job).run();
      break;
    default:
      throw new Error(`unknown event ${kind}`);
  }
  world.observe(node);
}

function deliver(world: World, node: SimulatedNode, raft: RaftNode, message: Message): void {
  try {
    raft.step(message, node.now(world.nowMs));
  } catch (error) {
    // This error is legitimate only if the disk really was rolled back.
    if (!(error instanceof RolledBackError) || node.rolledBack === null) throw error;
    stopRolledBack(world, node);
    return;
  }
  pump(world, node);
}

/** Processes the output of the cores that were called during this event. */
export function settle(world: World): void {
  for (let node = world.touched.pop(); node !== undefined; node = world.touched.pop()) {
    pump(world, node);
    world.observe(node);
  }
}
