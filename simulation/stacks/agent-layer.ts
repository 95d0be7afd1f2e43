/** Runs the real agent on every node, and connects the cluster to its faults and checks. */

import { encodeState } from "../../src/control/consensus/codec.js";
import { leaseTimings, longestLeaseMs } from "../../src/control/failover/lease.js";
import { memberById } from "../../src/control/state/queries.js";
import { newerToken, type Token } from "../../src/control/values/token.js";
import type { NodeId, RaftNode } from "../../src/raft/types.js";
import type { AppMessage } from "../../src/transport/types.js";
import { checkExitNotice, checkPledgeIsDurable, checkRelease } from "../checks/cluster/agents.js";
import { Checker } from "../checks/cluster/checker.js";
import { whyNotConverged } from "../checks/cluster/configuration.js";
import { whyNotRecovered, whyRoleIsNotShown } from "../checks/cluster/recovery.js";
import { whyVoteIsMissing } from "../checks/cluster/votes.js";
import type { Scope } from "../engine/scope.js";
import { Violation } from "../engine/violation.js";
import { startBackups } from "../faults/cluster/backups.js";
import { ConfigChanges } from "../faults/cluster/configuration.js";
import {
  maybeCrashAfterOpening,
  maybeCrashFirstPrimary,
  maybeCrashInStep,
  maybeCrashMachine,
  maybeCrashProposer,
} from "../faults/cluster/crash-points.js";
import { Disks } from "../faults/cluster/disks.js";
import { startGenerations } from "../faults/cluster/generations.js";
import { chooseJoinMethod, drawWrongSettings, modelCandidateAccess } from "../faults/cluster/joins.js";
import { startOperations } from "../faults/cluster/operations.js";
import { repair, startOperator } from "../faults/cluster/operator.js";
import { PromotionWaits } from "../faults/cluster/promotion-waits.js";
import { endMaintenance, startRestarts } from "../faults/cluster/restarts.js";
import { startRetentionFaults } from "../faults/cluster/retention.js";
import { startRotations } from "../faults/cluster/rotations.js";
import { healStall, startServerFaults } from "../faults/cluster/servers.js";
import { startSiteFaults } from "../faults/cluster/sites.js";
import { Swaps } from "../faults/cluster/swaps.js";
import { startDrains, withWaits } from "../faults/cluster/switchovers.js";
import { acceptOtherOrder, startSystemUpgrades } from "../faults/cluster/systems.js";
import { startUpdates } from "../faults/cluster/updates.js";
import { healWalLoss, startWalLoss } from "../faults/cluster/wal-loss.js";
import { AgentProcess } from "../world/agent/agent-process.js";
import { AgentHost } from "../world/agent/host.js";
import { startClients } from "../world/cluster/clients.js";
import { Cluster } from "../world/cluster/cluster.js";
import { Pooler } from "../world/cluster/pooler.js";
import { clearedTags, newMember } from "../world/conditions/initial-state.js";
import type { ClusterKnobs } from "../world/conditions/knobs.js";
import { modelEnvironment } from "../world/environment/environment.js";
import { withoutOffer } from "../world/environment/wal-handover.js";
import type { AgentRunner, Layer } from "../world/machines/layer.js";
import type { SimulatedNode } from "../world/machines/simulated-node.js";
import { start } from "../world/machines/startup.js";
import type { World } from "../world/machines/world.js";

export class AgentLayer implements Layer, AgentRunner {
  readonly cluster: Cluster;
  readonly checker: Checker;
  readonly disks: Disks;
  readonly swaps: Swaps;
  readonly runner = this;
  readonly #world: World;
  readonly #pooler: Pooler;
  readonly #configChanges: ConfigChanges;
  /** For each node, the start of the server or of `prepare` that last launched an agent. */
  readonly #launchedBy: number[] = [];
  readonly #lastArrivalMs = new Float64Array(32 * 32);
  readonly #pledges: Token[] = [];
  /** The newest token whose exit was announced. Peers remember that after the announcing agent has gone. */
  #exited: Token | null = null;
  #servedAtMs = 0;

  constructor(
    world: World,
    readonly knobs: ClusterKnobs,
  ) {
    this.#world = world;
    const cluster = new Cluster(world, knobs);
    const promotionWaits = new PromotionWaits(cluster);
    this.cluster = cluster;
    this.disks = new Disks(cluster);
    this.swaps = new Swaps(cluster);
    this.#pooler = new Pooler(cluster);
    this.#configChanges = new ConfigChanges(cluster);
    this.checker = new Checker(cluster, this.#pooler);
    cluster.observer = this.checker;
    cluster.faults = {
      beforeStep: (machine, name) => {
        maybeCrashAfterOpening(cluster, machine, name);
        maybeCrashFirstPrimary(cluster, machine, name);
        maybeCrashInStep(cluster, machine, name);
      },
      proposed: (machine) => maybeCrashProposer(cluster, machine),
      hookMs: () => promotionWaits.drawHookMs(),
      blocksMarker: (server) => promotionWaits.blocksMarker(server),
      setChangeBegan: (holder) => this.disks.setChangeBegan(holder),
      withWaits: (process, server) => withWaits(cluster, process, server),
      candidateAccess: (process) => modelCandidateAccess(cluster, process),
    };
  }

  get recoveryLimitMs(): number {
    return this.knobs.recoveryLimitMs;
  }

  get electionTimeoutMs(): number {
    return leaseTimings(longestLeaseMs(this.cluster.truth)).electionTimeoutMs + 2 * this.knobs.roundTripMs;
  }

  begin(): Uint8Array | null {
    const { cluster, knobs } = this;
    // These draw from shared random streams, so another order would change what every seed does.
    startClients(cluster);
    startOperator(cluster);
    if (knobs.drains) {
      startDrains(cluster);
      this.#pooler.start();
    }
    startServerFaults(cluster, this.disks);
    startRestarts(cluster);
    startSiteFaults(cluster);
    this.swaps.start();
    this.#configChanges.start();
    if (knobs.retention) {
      this.checker.streams.start();
      cluster.retention.start();
      startRetentionFaults(cluster);
    }
    startOperations(cluster);
    startUpdates(cluster);
    startBackups(cluster);
    startGenerations(cluster);
    startRotations(cluster);
    startWalLoss(cluster);
    startSystemUpgrades(cluster);
    return cluster.truth.clusterId === "" ? null : encodeState(cluster.truth);
  }

  #host(id: NodeId): AgentHost {
    return this.cluster.servers[id] as AgentHost;
  }

  nodeAdded({ id }: SimulatedNode): void {
    const { cluster } = this;
    const member = memberById(cluster.truth, id) ?? (id === 1 ? { id, ...newMember(id, "data") } : undefined);
    const isFirst = id <= this.#world.knobs.initialVoters;
    const host = new AgentHost(cluster, id, cluster.root, isFirst ? cluster.root.end : 0, member?.kind === "witness");
    cluster.servers[id] = host;
    if (!isFirst && !this.disks.inherit(host) && !host.absent)
      host.rejoin = { token: null, method: "rebuild", phase: "destroyed" };
    if (member === undefined) host.retire();
    else {
      host.install(member, isFirst, this.knobs);
      if (!isFirst && cluster.truth.clusterId !== "") chooseJoinMethod(cluster, host);
    }
    this.#world.after(0, "first start", () => host.start());
  }

  mayLaunch({ id }: SimulatedNode): boolean {
    const host = this.#host(id);
    return !host.retired && (host.absent || host.alive || (host.phase === "preparing" && Boolean(host.meta?.raftId)));
  }

  launch({ id }: SimulatedNode): void {
    const host = this.#host(id);
    const process = new AgentProcess(host, {
      wrongSettings: drawWrongSettings(host),
      environment: (owner, agent) => modelEnvironment(this.cluster, owner, agent),
    });
    this.cluster.processes[id] = process;
    this.checker.operations.watch(process);
    this.#launchedBy[id] = launcherOf(host);
    process.later(0, "start", () => process.start());
  }

  nodeCrashed(node: SimulatedNode, scope: Scope): void {
    const process = this.cluster.processes[node.id];
    const host = this.#host(node.id);
    this.cluster.processes[node.id] = undefined;
    if (scope === "machine") host.crashHost();
    else if (process?.isAsked) host.answered(process.verdict);
    else if (host.awaitsRejoinAgent) host.answered(null);
    else maybeCrashMachine(this.cluster, node.id);
  }

  driverOf({ id }: SimulatedNode): ReturnType<AgentRunner["driverOf"]> {
    return this.cluster.processes[id]?.agent.components?.driver;
  }

  /** Agents talk over TCP, so messages can be lost with a connection but never overtake each other. */
  arrivalMs(from: NodeId, to: NodeId, routedMs: number): number {
    const link = linkIndex(from, to);
    const atMs = Math.max(routedMs + this.knobs.roundTripMs / 2, this.#lastArrivalMs[link] ?? 0);
    this.#lastArrivalMs[link] = atMs;
    return atMs;
  }

  reconnect(from: NodeId, to: NodeId): void {
    this.#lastArrivalMs[linkIndex(from, to)] = 0;
  }

  message(node: SimulatedNode, from: NodeId, message: AppMessage): void {
    if (message.kind === "renew") this.#host(from).renewedAtMs = this.#world.nowMs;
    if (message.kind === "gossip") this.checker.crashes.heard(from, node);
    if (message.kind === "gossip") this.checker.promises.delivered(from, node.id);
    const lacksOffer = this.knobs.withoutHandover.includes(node.id) || this.knobs.withoutHandover.includes(from);
    this.cluster.processes[node.id]?.events?.onApp(from, lacksOffer ? withoutOffer(message) : message);
  }

  inspect({ id }: SimulatedNode): void {
    const process = this.cluster.processes[id];
    const components = process?.agent.components;
    if (!components) return;
    const { machine: node, host, world } = process;
    if (node.raft === null) this.#attach(node, components.driver.raft);
    world.observe(node);
    this.#noteApplied(node);
    const { pledgedFor } = components.reconciler.pledger;
    if (pledgedFor !== null && pledgedFor !== this.#pledges[id]) {
      this.#pledges[id] = pledgedFor;
      process.later(0, "report is sent", () => maybeCrashInStep(this.cluster, node, "report is sent"));
      this.checker.reported(host, pledgedFor);
      checkPledgeIsDurable(process, pledgedFor);
    }
    this.#exited = newerToken(this.#exited, components.exitNotice.token);
    checkExitNotice(this.cluster, process, this.#exited);
    const { action } = components.reconciler;
    if (action !== process.lastAction && action !== "none") {
      world.marks.count(`action:${action}`);
      if (action === "release" || action === "settle")
        process.later(0, action, () => maybeCrashInStep(this.cluster, node, action));
    }
    process.lastAction = action;
    const wait = components.reconciler.promotionWait;
    process.promotionWait = wait && { ...wait, sinceMs: process.promotionWait?.sinceMs ?? world.nowMs };
  }

  #attach(node: SimulatedNode, raft: RaftNode): void {
    const world = this.#world;
    node.raft = raft;
    node.applied = 0;
    node.seen.take(raft);
    world.observer.started(node.id, node.seen);
    // A leader can commit an entry and change the voters in one event. The commit must be checked against the old voters.
    const proposeConfChange = raft.proposeConfChange.bind(raft);
    raft.proposeConfChange = (...args) => {
      try {
        world.observe(node);
      } catch (error) {
        world.fail(error);
      }
      return proposeConfChange(...args);
    };
  }

  #noteApplied(node: SimulatedNode): void {
    const { snapshot, entries } = node.disk;
    node.applied = Math.max(node.applied, snapshot.index);
    while (node.applied < node.seen.applied) {
      const entry = entries[node.applied - snapshot.index];
      if (entry === undefined)
        throw new Violation("applied-before-sync", `node ${node.id} applies an entry that is not durable`);
      node.applied++;
      this.#world.observer.applied(node.id, entry, 0);
      this.cluster.apply(entry);
    }
  }

  check(): void {
    this.checker.check();
    this.checker.promises.check();
    this.checker.operations.check();
    this.checker.generations.check();
    this.checker.credentials.check();
    for (const node of this.#world.nodes) {
      if (node === undefined) continue;
      const host = this.#host(node.id);
      checkRelease(this.cluster, host);
      if (node.running) this.cluster.processes[node.id]?.relayServerEvents();
      else if (this.#launchedBy[node.id] !== launcherOf(host)) start(this.#world, node);
    }
  }

  heal(): void {
    this.cluster.dataPartition.clear();
    this.checker.waits.heal();
    for (const host of this.cluster.servers) {
      if (host?.config === undefined) continue;
      if (!host.isHungForever) host.hungUntilMs = 0;
      host.volumes.repair();
      healStall(this.cluster, host);
      if (host.applyDelayMs > 0) host.delayReplay(0);
      host.start();
      healWalLoss(host);
      host.config = {
        ...host.config,
        maximumLagOnFailover: -1,
        maximumLagTimeMs: -1,
        tags: clearedTags(host.config.tags),
      };
      this.cluster.processes[host.id]?.reload({});
    }
  }

  serve({ id }: SimulatedNode): void {
    const process = this.cluster.processes[id];
    const world = this.#world;
    const { writable } = this.cluster;
    if (writable !== undefined) this.checker.read(writable);
    // A standby cluster renews no lease, so its nodes confirm reads only when they start.
    if (this.cluster.truth.standby !== undefined && process?.agent.components?.readBarrier.caughtUp)
      world.marks.readServed++;
    if (process === undefined || world.nowMs < this.#servedAtMs + 2 * world.knobs.leaseMs) return;
    this.#servedAtMs = world.nowMs;
    repair(this.cluster, this.disks, process);
    acceptOtherOrder(this.cluster, process);
    endMaintenance(process);
    process.later(0, "resume", async () => {
      const outcome = await process.agent.components?.submit({ type: "pause", paused: false });
      if (outcome?.ok) world.acknowledged(process.machine.applied);
    });
  }

  whyNotRecovered(): string | null {
    return (
      whyNotRecovered(this.cluster, this.checker, this.disks.missing()) ??
      whyVoteIsMissing(this.cluster) ??
      this.checker.operations.whyNotRecovered() ??
      this.checker.generations.whyNotRecovered() ??
      this.checker.credentials.whyNotRecovered() ??
      this.checker.waits.whyNotRecovered() ??
      this.checker.backups.whyNotRecovered() ??
      whyNotConverged(this.cluster, this.#configChanges.acknowledged) ??
      this.checker.retention.whyNotRecovered() ??
      whyRoleIsNotShown(this.cluster)
    );
  }

  dump({ id }: SimulatedNode): string {
    const host = this.#host(id);
    const { phase, stall, timeline, written, flushed, replayed, markerToken, lease, conninfo, rejoin, listOnDisk } =
      host;
    const { history: _, ...state } = this.cluster.processes[id]?.state ?? {};
    const details = [
      { phase, stall, timeline, written, flushed, replayed, markerToken, lease, conninfo, rejoin, listOnDisk },
      { ...host.nodeState, slots: [...host.slots], usesSlot: host.primarySlotName, files: host.files?.describe() },
      { hole: host.hole, receivedPastHole: host.receivedPastHole },
      { hold: host.lifecycle.hold, swap: host.staged.swap, stagedEnd: host.staged.copy?.end },
      state,
    ];
    return details.map((line) => JSON.stringify(line)).join("\n  ");
  }
}

function launcherOf({ life, phase }: AgentHost): number {
  return phase === "preparing" ? -1 - life : life;
}

function linkIndex(from: NodeId, to: NodeId): number {
  return from * 32 + to;
}
