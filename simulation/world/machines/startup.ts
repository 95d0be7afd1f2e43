/** Adds machines and starts their processes. */

import { createRaftNode } from "../../../src/raft/index.js";
import type { NodeId, PersistentState } from "../../../src/raft/types.js";
import { EventKind } from "../../engine/event-kind.js";
import { Random } from "../../engine/random.js";
import { Disk } from "../disk/disk.js";
import { rateMargin } from "./lifecycle.js";
import { decodeNumber, pump } from "./node-loop.js";
import { SimulatedNode } from "./simulated-node.js";
import type { World } from "./world.js";

/** For this long, a rolled-back node does not vote and no other fault begins. */
export const detectionElectionTimeouts = 3;

/** Adds a machine. Without `initial`, its disk is empty. */
export function addNode(world: World, initial: PersistentState | null, id: NodeId = world.nodes.length): NodeId {
  const { clockRateBound, clockExtremes } = world.knobs;
  const random = world.clockRandom;
  const deviation = clockExtremes ? random.pick([-1, 1]) : random.between(-1, 1);
  const none = { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const empty: PersistentState = {
    hardState: { term: 0, vote: 0, commit: 0 },
    snapshot: { index: 0, term: 0, config: none, data: new Uint8Array(0) },
    entries: [],
  };
  const disk = new Disk(id, initial ?? empty, world.observer, world.marks);
  const rate = 1 + deviation * clockRateBound * rateMargin;
  const offsetMs = random.integer(1000, 1_000_000);
  const node = new SimulatedNode(id, disk, rate, offsetMs, new Random(world.seed, 100 + id));
  world.nodes[id] = node;
  world.disks[id] = disk;
  world.layer.runner?.nodeAdded(node);
  start(world, node);
  return id;
}

/** Adds a machine with an empty disk. Returns 0 if there is no spare ID. */
export function addMachine(world: World): NodeId {
  return world.nodes.length <= world.maxNodes ? addNode(world, null) : 0;
}

export function start(world: World, node: SimulatedNode): void {
  const { knobs } = world;
  const { runner } = world.layer;
  if (node.halted || node.running || runner?.mayLaunch(node) === false) return;
  if (node.life > 0) {
    if (!world.readDisk(node)) return;
    world.marks.restart++;
  }
  if (runner !== undefined) {
    node.isLaunched = true;
    runner.launch(node);
    return;
  }
  // A rolled-back node gets a longer grace period, so that a heartbeat is sure to reach it first.
  const restartGrace = node.rolledBack === null ? knobs.restartGrace : detectionElectionTimeouts;
  const initial = node.disk.read();
  const raft = createRaftNode({
    id: node.id,
    electionTimeoutMs: knobs.electionTimeoutMs,
    heartbeatIntervalMs: knobs.heartbeatIntervalMs,
    random: () => node.random.uniform(),
    maxBytesPerAppend: knobs.maxBytesPerAppend,
    maxInflightAppends: knobs.maxInflightAppends,
    maxUncommittedBytes: knobs.maxUncommittedBytes,
    restartGraceMs: node.life > 0 ? Math.floor(restartGrace * knobs.electionTimeoutMs) : 0,
    initial,
  });
  node.raft = raft;
  node.seen.take(raft);
  node.applied = node.disk.snapshot.index;
  world.observer.started(node.id, node.seen);
  raft.tick(node.now(world.nowMs));
  scheduleTick(world, node);
  node.digest = decodeNumber(node.disk.snapshot.data);
  pump(world, node);
  world.observe(node);
}

export function scheduleTick(world: World, node: SimulatedNode): void {
  const { tickIntervalMs, tickJitter } = world.knobs;
  let afterMs = node.trueMs(tickIntervalMs);
  if (tickJitter > 0 && !world.healed) afterMs += world.clockRandom.exponential(tickJitter * tickIntervalMs);
  world.queue.push(world.nowMs + afterMs, EventKind.tick, node.id, node.life, undefined);
}
