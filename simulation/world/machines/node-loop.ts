/** Drives a Raft node in the Raft-only stack, and performs the log writes of both stacks. */

import type { RaftNode, ReadState, Ready } from "../../../src/raft/types.js";
import { entryDigest } from "../../engine/digest.js";
import { EventKind } from "../../engine/event-kind.js";
import { mix } from "../../engine/random.js";
import { Violation } from "../../engine/violation.js";
import type { DiskWrite } from "../disk/disk.js";
import { crash } from "./lifecycle.js";
import { readKey, type SimulatedNode } from "./simulated-node.js";
import type { World } from "./world.js";

const mostReadiesAtOnce = 10_000;

/** Processes the Raft node's output until it is idle or waits for the disk. */
export function pump(world: World, node: SimulatedNode): void {
  if (world.layer.runner !== undefined) return;
  for (let taken = 0; node.raft !== null && node.job === null && node.raft.hasReady(); taken++) {
    if (taken > mostReadiesAtOnce) throw new Violation("never-idle", `node ${node.id} always has something to do`);
    const ready = node.raft.ready();
    if (ready.entries.length > 0) {
      // A commit may have caused these entries (a joint configuration left by itself): see it first.
      world.observe(node);
      world.observer.appending(node.id, ready, node.seen);
    }
    for (const message of ready.messages) world.sendRaft(message, node);
    if (ready.hardState !== undefined || ready.entries.length > 0 || ready.snapshot !== undefined) {
      node.job = { kind: "ready", ready };
      startWrite(world, node, ready);
      return;
    }
    finish(world, node, node.raft, ready);
  }
  const unblocked = node.raft?.takeUnblocked() ?? null;
  if (unblocked === null) return;
  for (const message of unblocked.messages) world.sendRaft(message, node);
  for (const read of unblocked.readStates) readReady(world, node, read);
}

export function startWrite(world: World, node: SimulatedNode, write: DiskWrite): void {
  if (crashHere(world, node)) {
    world.marks.crashBeforeWrite++;
    crash(world, node);
    return;
  }
  node.disk.begin(write);
  node.jobSinceMs = node.now(world.nowMs);
  node.applyBlockedSinceMs = null;
  const afterMs = diskDelay(world, node, world.knobs.writeMeanMs);
  world.queue.push(world.nowMs + afterMs, EventKind.written, node.id, node.life, write);
  world.effect(world.nowMs + afterMs);
}

export function written(world: World, node: SimulatedNode, write: DiskWrite): void {
  if (!write.mustSync) {
    // Nothing depends on this write, so a crash may lose it.
    jobDone(world, node);
    return;
  }
  if (diskFails(world, node)) {
    // A failed write ends the process, and may leave a partial batch (R46).
    world.marks.writeFailed++;
    crash(world, node, "agent");
    return;
  }
  node.disk.written();
  if (crashHere(world, node)) {
    world.marks.crashBeforeSync++;
    crash(world, node);
    return;
  }
  const afterMs = diskDelay(world, node, world.knobs.syncMeanMs);
  world.queue.push(world.nowMs + afterMs, EventKind.synced, node.id, node.life, undefined);
  world.effect(world.nowMs + afterMs);
}

export function synced(world: World, node: SimulatedNode): void {
  if (diskFails(world, node)) {
    // A failed sync ends the process, and leaves the unsynced data in an unknown state (R46).
    world.marks.syncFailed++;
    crash(world, node, "agent", "machine");
    return;
  }
  node.disk.sync();
  world.work?.count("syncs");
  jobDone(world, node);
}

function diskFails(world: World, node: SimulatedNode): boolean {
  if (world.faultsPaused || !world.diskRandom.chance(world.knobs.diskErrorChance)) return false;
  return world.injects("diskError", node.id);
}

function jobDone(world: World, node: SimulatedNode): void {
  const { job, raft } = node;
  if (job === null || raft === null) throw new Error(`node ${node.id} has no disk operation in flight`);
  if (crashHere(world, node)) {
    world.marks.crashBeforeSend++;
    crash(world, node);
    return;
  }
  node.job = null;
  if (job.kind === "ready") finish(world, node, raft, job.ready);
  if (job.kind === "agent") job.done();
  pump(world, node);
}

function crashHere(world: World, node: SimulatedNode): boolean {
  if (world.faultsPaused || !world.crashRandom.chance(world.knobs.boundaryCrashChance)) return false;
  return world.injects("boundaryCrash", node.id);
}

function diskDelay(world: World, node: SimulatedNode, meanMs: number): number {
  if (world.faultsPaused) return 0.1;
  const { stallChance, stallMeanMs } = world.knobs;
  const base = world.diskRandom.exponential(meanMs);
  if (!world.diskRandom.chance(stallChance)) return base;
  const stallMs = world.diskRandom.exponential(stallMeanMs);
  return world.injects("stall", node.id) ? base + stallMs : base;
}

function finish(world: World, node: SimulatedNode, raft: RaftNode, ready: Ready): void {
  for (const message of ready.messagesAfterPersist) world.sendRaft(message, node);
  apply(world, node, ready);
  raft.advance(ready);
  for (const read of ready.readStates) readReady(world, node, read);
  if (ready.committedEntries.length === 0 && ready.snapshot === undefined) return;
  compact(world, node, raft);
}

function apply(world: World, node: SimulatedNode, ready: Ready): void {
  const { observer } = world;
  if (ready.snapshot !== undefined) {
    world.marks.snapshotInstalled++;
    const { index, data } = ready.snapshot;
    node.applied = index;
    node.digest = decodeNumber(data);
    observer.installed(node.id, index, node.digest);
  }
  for (const entry of ready.committedEntries) {
    if (entry.index !== node.applied + 1) {
      throw new Violation("applied-gap", `node ${node.id} applies ${entry.index} after ${node.applied}`);
    }
    node.applied = entry.index;
    node.digest = mix(node.digest, entryDigest(entry));
    observer.applied(node.id, entry, node.digest);
    const proposedIn = node.proposals.get(entry.index);
    if (proposedIn === undefined) continue;
    node.proposals.delete(entry.index);
    if (proposedIn === entry.term) world.acknowledged(entry.index);
    else world.marks.proposalLost++;
  }
}

function readReady(world: World, node: SimulatedNode, { token, index }: ReadState): void {
  const key = readKey(token.term, token.sequence);
  const read = node.reads.get(key);
  if (read !== undefined) {
    node.reads.delete(key);
    if (index < read.acknowledged) {
      const told = `${read.acknowledged} was acknowledged before`;
      throw new Violation("stale-read", `node ${node.id} reads at ${index}, ${told}`);
    }
    world.marks.readServed++;
    if (read.leaderAtMs === null) world.marks.readForwarded++;
    else world.confirmedReadMs.set(token.term, read.leaderAtMs);
  }
}

export function encodeNumber(value: number): Uint8Array {
  return new TextEncoder().encode(String(value).padEnd(25));
}

export function decodeNumber(data: Uint8Array): number {
  return Number(String.fromCharCode(...data));
}

function compact(world: World, node: SimulatedNode, raft: RaftNode): void {
  const { compactEvery } = world.knobs;
  if (compactEvery === 0 || node.applied - node.disk.snapshot.index < compactEvery || node.job !== null) return;
  // A newer snapshot from the leader is about to be written.
  world.observe(node);
  if (node.seen.firstIndex > node.applied + 1) return;
  const snapshot = raft.compact(node.applied, encodeNumber(node.digest));
  world.marks.compacted++;
  node.job = { kind: "compaction" };
  startWrite(world, node, { entries: [], snapshot, mustSync: true, compaction: true });
}
