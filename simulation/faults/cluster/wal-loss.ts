/** One disk at a time loses the end of its WAL. Most such faults also bring about the circumstances in which that matters. */

import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { crash, pause } from "../../world/machines/lifecycle.js";
import { endSession } from "../../world/postgres/replication.js";
import { holds, type WalPosition } from "../../world/postgres/wal.js";
import { walLossKinds } from "../../world/postgres/wal-loss.js";

const slowRecoveryMs = 15_000;

export function startWalLoss(cluster: Cluster): void {
  const { world, random, knobs } = cluster;
  /** Where the WAL ended that was damaged last. */
  let damaged: WalPosition | null = null;
  const mayLose = () => !world.faultsPaused && (damaged === null || hasCopiesBack(cluster, damaged));
  cluster.repeatFault("walFault", knobs.walLossEveryMs, () => {
    if (!mayLose() || !cluster.canFailOver) return;
    const lagging = random.chance(0.8) ? leaveBehind(cluster, random.chance(0.2) ? 1 : 0.5) : [];
    world.after(lagging.length === 0 ? 0 : random.between(0.1, 0.5) * world.knobs.leaseMs, "lose WAL", () => {
      const others = hostsOf(cluster).filter((host) => !lagging.includes(host));
      const victim = (random.chance(0.4) && cluster.somePrimary()) || random.pick(others);
      if (victim !== undefined && mayLose()) damaged = damage(cluster, victim, lagging) ?? damaged;
      if (lagging.length > 0) cluster.dataPartition.clear();
    });
  });
}

/** When the faults end, the operator copies from the archive what a running server or its standbys may still need. */
export function healWalLoss(host: AgentHost): void {
  const isRunning = host.alive && host.phase !== "starting";
  if (isRunning || host.recoverableEnd === host.written) host.hole = null;
}

function hostsOf({ servers, truth }: Cluster): AgentHost[] {
  return truth.members.flatMap(({ id }) => servers[id] ?? []).filter((host) => !host.absent && !host.retired);
}

/** True if every node has the primary's WAL past the damage, and would still have it after a crash. */
function hasCopiesBack(cluster: Cluster, { branch, at }: WalPosition): boolean {
  const { writable, truth } = cluster;
  if (writable === undefined || truth.phase.kind !== "steady") return false;
  const needed = writable.branch === branch ? at : (writable.branch.markers[0]?.at ?? at);
  return hostsOf(cluster).every(
    (host) =>
      host.rejoin === null &&
      host.recoverableEnd === host.written &&
      holds(host.branch, host.flushed, writable.branch, needed),
  );
}

/** Cuts a share of the standbys off. The others often stop replaying, so that their gossip does not show what they have confirmed. */
function leaveBehind(cluster: Cluster, share: number): AgentHost[] {
  const { random, world } = cluster;
  const standbys = hostsOf(cluster).filter(({ upstream, reachable }) => upstream !== null && reachable);
  if (standbys.length === 0) return [];
  const first = random.integer(0, standbys.length - 1);
  const lagging = standbys.filter((_, index) => (index + first) % standbys.length < standbys.length * share);
  cluster.dataPartition = new Set(lagging.map(({ id }) => id));
  for (const host of random.chance(0.7) ? standbys : []) {
    if (lagging.includes(host) || host.stall !== null) continue;
    host.beginStall("pausedReplay");
    host.later(world.knobs.leaseMs, "resume replay", () => host.stall === "pausedReplay" && host.resumeReplay());
  }
  return lagging;
}

/** Returns null if the server has no WAL to lose. */
function damage(cluster: Cluster, victim: AgentHost, lagging: readonly AgentHost[]): WalPosition | null {
  const { random, world } = cluster;
  const { leaseMs } = world.knobs;
  const end = { branch: victim.branch, at: victim.written };
  const most = random.pick([1, 4, 16, 1000]);
  const after = Math.min(
    victim.flushed - random.integer(1, most),
    (random.chance(0.8) && lagging[0]?.written) || end.at,
  );
  const others = hostsOf(cluster).filter((host) => host !== victim);
  for (const host of hostsOf(cluster)) if (random.chance(0.6)) host.writePages();
  // Only a re-clone repairs a lost checkpoint, and that needs another copy.
  const withCheckpoint = others.some(({ upstream }) => upstream !== null) && random.chance(0.1);
  if (!victim.loseWal(random.pick(walLossKinds), after, withCheckpoint)) return null;
  if (random.chance(0.3)) reconnectStreams(cluster, victim);
  const crashVictim = () => {
    if (world.faultsPaused) return;
    const primary = cluster.somePrimary();
    if (random.chance(0.25)) return cutPower(cluster, others);
    crashSomehow(cluster, victim);
    // What a standby has lost matters only in an election.
    if (primary !== undefined && primary !== victim && random.chance(0.6)) crashSomehow(cluster, primary);
    for (const host of hostsOf(cluster)) {
      const isLate = host !== victim && !lagging.includes(host) && host.machine.running && random.chance(0.8);
      if (isLate) pause(world, host.machine, random.between(0.2, 1.5) * leaseMs);
    }
  };
  if (random.chance(0.7)) crashVictim();
  else if (random.chance(0.8)) world.after(random.exponential(leaseMs / 2), "crash after the loss of WAL", crashVictim);
  return end;
}

function reconnectStreams(cluster: Cluster, { downstreams, upstream }: AgentHost): void {
  for (const session of [...downstreams.values(), ...(upstream ? [upstream] : [])]) endSession(cluster, session);
}

/** Crashes all machines. One of the sound ones may take many leases to recover. */
function cutPower(cluster: Cluster, sound: readonly AgentHost[]): void {
  const { random, truth } = cluster;
  const slow = random.chance(0.5) && (sound.find(({ phase }) => phase === "primary") ?? random.pick(sound));
  if (slow) slow.recoveryDelayMs = random.between(0.5, 1.5) * slowRecoveryMs;
  for (const { id } of truth.members) cluster.crashHost(id);
}

function crashSomehow(cluster: Cluster, host: AgentHost): void {
  const kind = cluster.random.pick(["postmaster", "backend", "backend", "unit", "host"] as const);
  if (kind === "host") cluster.crashHost(host.id);
  else if (kind === "postmaster") host.killPostmaster();
  else host.stop("immediate");
  if (kind === "unit") crash(cluster.world, host.machine, "agent");
}
