/** Runs the real agent on every node, and checks what it does. */

import { encodeState } from "../../src/control/consensus/codec.js";
import { leaseTimings, longestLeaseMs } from "../../src/control/failover/lease.js";
import { memberById } from "../../src/control/membership/members.js";
import type { Token } from "../../src/control/types.js";
import { compareTokens, parseToken, tokensEqual } from "../../src/control/values/token.js";
import type { NodeId, RaftNode } from "../../src/raft/types.js";
import type { AppMessage } from "../../src/transport/types.js";
import { whyNotRecovered } from "../checks/cluster/recovery.js";
import { Violation } from "../engine/violation.js";
import { repair, startOperator } from "../faults/cluster/operator.js";
import { endMaintenance, startRestarts, whyVoteIsMissing } from "../faults/cluster/restarts.js";
import { startFaults } from "../faults/cluster/servers.js";
import { AgentProcess } from "../world/agent/agent-process.js";
import { AgentHost } from "../world/agent/host.js";
import { startClients } from "../world/cluster/clients.js";
import { Cluster } from "../world/cluster/cluster.js";
import { clearedTags, newMember } from "../world/conditions/initial-state.js";
import type { ClusterKnobs } from "../world/conditions/knobs.js";
import { startSiteFaults } from "../world/conditions/sites.js";
import { ConfigChanges } from "../world/environment/configuration.js";
import type { AgentRunner, Layer, Scope } from "../world/machines/layer.js";
import { start } from "../world/machines/lifecycle.js";
import type { SimulatedNode } from "../world/machines/simulated-node.js";
import type { World } from "../world/machines/world.js";

export class AgentLayer implements Layer, AgentRunner {
  readonly cluster: Cluster;
  readonly disks: Cluster["disks"];
  readonly runner = this;
  readonly #world: World;
  readonly #configChanges: ConfigChanges;
  /** For each node, the start of the server or of `prepare` that last launched an agent. */
  readonly #launchedBy: number[] = [];
  readonly #lastArrivalMs = new Float64Array(32 * 32);
  readonly #pledges: Token[] = [];
  #servedAtMs = 0;

  constructor(
    world: World,
    readonly knobs: ClusterKnobs,
  ) {
    this.#world = world;
    this.cluster = new Cluster(world, knobs);
    this.disks = this.cluster.disks;
    this.#configChanges = new ConfigChanges(this.cluster);
  }

  get recoveryLimitMs(): number {
    return this.knobs.recoveryLimitMs;
  }

  get electionTimeoutMs(): number {
    return leaseTimings(longestLeaseMs(this.cluster.truth)).electionTimeoutMs + 2 * this.knobs.roundTripMs;
  }

  begin(): Uint8Array | null {
    startClients(this.cluster);
    startOperator(this.cluster);
    this.cluster.switchoverWaits.start();
    startFaults(this.cluster);
    startRestarts(this.cluster);
    startSiteFaults(this.cluster);
    this.cluster.swaps.start();
    this.#configChanges.start();
    this.cluster.retention.start();
    return this.cluster.truth.clusterId === "" ? null : encodeState(this.cluster.truth);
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
    else host.install(member, isFirst, this.knobs);
    this.#world.after(0, "first start", () => host.start());
  }

  mayLaunch({ id }: SimulatedNode): boolean {
    const host = this.#host(id);
    return !host.retired && (host.absent || host.alive || (host.phase === "preparing" && Boolean(host.meta?.raftId)));
  }

  launch({ id }: SimulatedNode): void {
    const process = new AgentProcess(this.#world, this.#world.nodes[id] as SimulatedNode, this.#host(id), this.knobs);
    this.cluster.processes[id] = process;
    this.#launchedBy[id] = launcherOf(process.host);
    process.later(0, "start", () => process.start());
  }

  nodeCrashed(node: SimulatedNode, scope: Scope): void {
    this.cluster.processes[node.id] = undefined;
    if (scope === "machine") this.#host(node.id).crashHost();
    else this.cluster.agentCrashed(node.id);
  }

  driverOf({ id }: SimulatedNode): ReturnType<AgentRunner["driverOf"]> {
    return this.cluster.processes[id]?.agent.components?.driver;
  }

  /** Agents talk over TCP, so messages can be lost with a connection but never overtake each other. */
  arrivalMs(from: NodeId, to: NodeId, routedMs: number): number {
    const link = from * 32 + to;
    const atMs = Math.max(routedMs + this.knobs.roundTripMs / 2, this.#lastArrivalMs[link] ?? 0);
    this.#lastArrivalMs[link] = atMs;
    return atMs;
  }

  message(node: SimulatedNode, from: NodeId, message: AppMessage): void {
    if (message.kind === "renew") this.#host(from).renewedAtMs = this.#world.nowMs;
    if (message.kind === "gossip") this.cluster.crashes.heard(from, node);
    this.cluster.processes[node.id]?.events?.onApp(from, message);
  }

  inspect({ id }: SimulatedNode): void {
    const process = this.cluster.processes[id];
    const components = process?.agent.components;
    if (!components) return;
    const { machine: node, host, world } = process;
    if (node.core === null) this.#attach(node, components.driver.core);
    world.observe(node);
    this.#noteApplied(node);
    const { pledgedFor } = components.reconciler.pledger;
    if (pledgedFor !== null && pledgedFor !== this.#pledges[id]) {
      this.#pledges[id] = pledgedFor;
      process.later(0, "report is sent", () => this.cluster.crashInStep(node, "report is sent"));
      this.cluster.checker.reported(host, pledgedFor);
      process.require(
        compareTokens(parseToken(host.nodeState.pledge), pledgedFor) >= 0,
        "not-durable",
        "reports a pledge that it has not recorded",
      );
    }
    const ended = components.exitNotice.token;
    process.require(
      ended === null ||
        !this.cluster.servers.some(
          (one) => one?.phase === "primary" && one.mayWrite() && tokensEqual(one.lease.token, ended),
        ),
      "ended-but-writable",
      "reports its position as final while that primary accepts writes",
    );
    const { action } = components.reconciler;
    if (action !== process.lastAction && action !== "none") {
      world.marks.count(`action:${action}`);
      if (action === "release" || action === "settle")
        process.later(0, action, () => this.cluster.crashInStep(node, action));
    }
    process.lastAction = action;
    const wait = components.reconciler.promotionWait;
    process.promotionWait = wait && { ...wait, sinceMs: process.promotionWait?.sinceMs ?? world.nowMs };
  }

  #attach(node: SimulatedNode, core: RaftNode): void {
    const world = this.#world;
    node.core = core;
    node.applied = 0;
    node.seen.take(core);
    world.checker.started(node.id, node.seen);
    // A leader can commit an entry and change the voters in one event. The commit must be checked against the old voters.
    const proposeConfChange = core.proposeConfChange.bind(core);
    core.proposeConfChange = (...args) => {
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
      this.#world.checker.applied(node.id, entry, 0);
      this.cluster.apply(entry);
    }
  }

  check(): void {
    this.cluster.checker.check();
    const { released } = this.cluster.truth;
    for (const node of this.#world.nodes) {
      if (node === undefined) continue;
      const host = this.#host(node.id);
      if (released !== null && tokensEqual(host.lease.token, released.token) && host.mayWrite()) {
        throw new Violation("released-while-writable", `node ${node.id} can write under a lease that it has released`);
      }
      if (node.running) this.cluster.processes[node.id]?.relayServerEvents();
      else if (this.#launchedBy[node.id] !== launcherOf(host)) start(this.#world, node);
    }
  }

  heal(): void {
    this.cluster.dataPartition.clear();
    this.cluster.promotionWaits.heal();
    for (const host of this.cluster.servers) {
      if (host?.config === undefined) continue;
      if (!host.isHungForever) host.hungUntilMs = 0;
      host.start();
      host.config = {
        ...host.config,
        maximumLagOnFailover: -1,
        tags: clearedTags(host.config.tags),
      };
      this.cluster.processes[host.id]?.reload({});
    }
  }

  serve({ id }: SimulatedNode): void {
    const process = this.cluster.processes[id];
    const world = this.#world;
    const { writable, checker } = this.cluster;
    if (writable !== undefined) checker.read(writable);
    // A standby cluster renews no lease, so its nodes confirm reads only when they start.
    if (this.cluster.truth.standby !== undefined && process?.agent.components?.readBarrier.caughtUp)
      world.marks.readServed++;
    if (process === undefined || world.nowMs < this.#servedAtMs + 2 * world.knobs.leaseMs) return;
    this.#servedAtMs = world.nowMs;
    repair(this.cluster, process);
    endMaintenance(process);
    process.later(0, "resume", async () => {
      const outcome = await process.agent.components?.submit({ type: "pause", paused: false });
      if (outcome?.ok) world.acknowledged(process.machine.applied);
    });
  }

  whyNotRecovered(): string | null {
    return (
      whyNotRecovered(this.cluster) ??
      whyVoteIsMissing(this.cluster) ??
      this.cluster.switchoverWaits.whyNotRecovered() ??
      this.#configChanges.whyNotConverged() ??
      this.cluster.retention.whyNotRecovered()
    );
  }

  dump({ id }: SimulatedNode): string {
    const host = this.#host(id);
    const { phase, timeline, written, flushed, replayed, markerToken, lease, conninfo, rejoin, listOnDisk } = host;
    const { history: _, ...state } = this.cluster.processes[id]?.state ?? {};
    const details = [
      { phase, timeline, written, flushed, replayed, markerToken, lease, conninfo, rejoin, listOnDisk },
      { ...host.nodeState, slots: [...host.slots], usesSlot: host.primarySlotName, files: host.files?.describe() },
      state,
    ];
    return details.map((line) => JSON.stringify(line)).join("\n  ");
  }
}

function launcherOf({ life, phase }: AgentHost): number {
  return phase === "preparing" ? -1 - life : life;
}
