/** The whole cluster with the real agent on every node. It shares servers, clients and invariants with the cluster layer. */

import {
  compareTokens,
  currentHolder,
  leaseTimings,
  memberById,
  parseToken,
  tokensEqual,
} from "../../src/control/index.js";
import { longestLeaseMs } from "../../src/control/lease.js";
import type { Token } from "../../src/control/types.js";
import type { NodeId, RaftNode } from "../../src/raft/types.js";
import type { NodeState } from "../../src/storage/types.js";
import type { AppMessage } from "../../src/transport/types.js";
import { Cluster } from "../cluster/cluster.js";
import { ClusterLayer } from "../cluster/layer.js";
import type { Branch } from "../postgres/wal.js";
import { EventKind } from "../engine/event-kind.js";
import type { AgentRunner, Machine, Scope } from "../engine/layer.js";
import { start } from "../engine/lifecycle.js";
import type { SimulatedNode } from "../engine/simulated-node.js";
import { Violation } from "../engine/violation.js";
import type { World } from "../engine/world.js";
import { AgentProcess } from "./agent-process.js";
import { AgentHost } from "./host.js";
import { type AgentKnobs, drawAgentKnobs, type Outage, outages } from "./knobs.js";

export class AgentCluster extends Cluster {
  declare readonly servers: Array<AgentHost | undefined>;
  override readonly processes: Array<AgentProcess | undefined> = [undefined];

  protected override newServer(id: NodeId, branch: Branch, end: number, absent: boolean): AgentHost {
    return new AgentHost(this, id, branch, end, absent);
  }

  /** A standby streams only through the slot that it was told to use. */
  override connect(standby: AgentHost): boolean {
    if (!this.servers[standby.conninfo]?.slots.has(standby.primarySlotName)) return false;
    const isConnected = super.connect(standby);
    if (isConnected || standby.receiverWaitsSinceMs !== null) standby.streamedInLife = standby.life;
    return isConnected;
  }
}

export class AgentLayer extends ClusterLayer implements AgentRunner {
  declare readonly cluster: AgentCluster;
  override readonly name = "agent";
  override readonly knobs: AgentKnobs;
  readonly runner = this;
  readonly #world: World;
  /** For each node, the start of the server or of `prepare` that last launched an agent. */
  readonly #launchedBy: number[] = [];
  readonly #lastArrivalMs = new Float64Array(32 * 32);
  readonly #images = new Map<NodeId, NodeState>();
  readonly #pledges: Token[] = [];
  #servedAtMs = 0;

  constructor(world: World) {
    super(world, new AgentCluster(world));
    this.#world = world;
    this.knobs = {
      ...this.cluster.knobs,
      ...drawAgentKnobs(world.seed, world.knobs.leaseMs),
      ...world.faults.clusterKnobs,
    };
    for (const kind of outages) this.cluster.marks[kind] = 0;
  }

  get electionTimeoutMs(): number {
    return leaseTimings(longestLeaseMs(this.cluster.truth)).electionTimeoutMs + 2 * this.knobs.roundTripMs;
  }

  override begin(voters: readonly NodeId[]): Uint8Array {
    const snapshot = super.begin(voters);
    this.cluster.newest = this.cluster.states.at(1);
    for (const kind of this.knobs.outages) this.#scheduleOutage(kind);
    if (this.knobs.isolatesPrimary) this.#scheduleIsolation();
    if (Number.isFinite(this.knobs.pauseFaultsAfterMs)) this.#paceFaults(Number.NEGATIVE_INFINITY);
    return snapshot;
  }

  #paceFaults(writableAtMs: number): void {
    const world = this.#world;
    const { nowMs, knobs } = world;
    const { servers } = this.cluster;
    if (world.healed) return;
    const lastMs = servers.some((host) => host?.mayWrite()) ? nowMs : writableAtMs;
    if (nowMs - lastMs > this.knobs.pauseFaultsAfterMs) {
      world.calmUntilMs = Math.max(world.calmUntilMs, nowMs + knobs.leaseMs);
      world.network.unite();
      this.cluster.uniteData();
      for (const host of servers) host?.start();
    }
    world.schedule(knobs.leaseMs / 4, 0, { name: "pace faults", run: () => this.#paceFaults(lastMs) });
  }

  #scheduleIsolation(): void {
    const world = this.#world;
    const { random, servers } = this.cluster;
    const { leaseMs } = world.knobs;
    const run = () => {
      if (world.healed) return;
      this.#scheduleIsolation();
      const primary = servers.find((host) => host?.mayWrite());
      if (primary === undefined || world.calm || !world.injects("isolation", primary.id)) return;
      world.network.split(servers.length - 1, [primary.id]);
      world.queue.push(world.nowMs + 3 * leaseMs, EventKind.unite, 0, 0, undefined);
    };
    world.schedule(leaseMs * random.between(2, 5), 0, { name: "isolation", run });
  }

  /** An outage hits one node, or all of them as with shared storage or a replicated lock. */
  #scheduleOutage(kind: Outage): void {
    const world = this.#world;
    const { random, servers, marks } = this.cluster;
    const run = () => {
      if (world.healed) return;
      this.#scheduleOutage(kind);
      const untilMs = world.nowMs + random.exponential(this.knobs.outageMeanMs);
      const hit = random.pick(servers);
      if (world.calm || !this.cluster.isWarm || !world.injects(kind, hit?.id)) return;
      marks[kind] = (marks[kind] ?? 0) + 1;
      world.effect(untilMs);
      for (const host of hit === undefined ? servers : [hit]) {
        if (host === undefined) continue;
        host.outageUntilMs[kind] = untilMs;
        if (kind === "storageStall") host.hungUntilMs = Math.max(host.hungUntilMs, untilMs);
      }
    };
    world.schedule(random.exponential(this.knobs.outageEveryMs), 0, { name: kind, run });
  }

  #host(id: NodeId): AgentHost {
    return this.cluster.servers[id] as AgentHost;
  }

  override nodeAdded(node: Machine): void {
    super.nodeAdded(node);
    const member = memberById(this.cluster.truth, node.id);
    if (member === undefined) this.#host(node.id).retire();
    else this.#host(node.id).install(member, node.id <= this.#world.knobs.initialVoters, this.knobs);
  }

  mayLaunch({ id }: Machine): boolean {
    const host = this.#host(id);
    return !host.retired && (host.absent || host.alive || (host.phase === "preparing" && host.meta.raftId !== 0));
  }

  launch({ id }: Machine): void {
    const process = new AgentProcess(this.#world, this.#world.nodes[id] as SimulatedNode, this.#host(id), this.knobs);
    this.cluster.processes[id] = process;
    this.#launchedBy[id] = launcherOf(process.host);
    process.later(0, "start", () => process.agent.start().catch((error: unknown) => this.#world.fail(error)));
  }

  override nodeCrashed(node: Machine, scope: Scope): void {
    this.cluster.processes[node.id] = undefined;
    super.nodeCrashed(node, scope);
  }

  override imageKept(node: Machine): void {
    super.imageKept(node);
    this.#images.set(node.id, this.#host(node.id).nodeState);
  }

  override rolledBack(node: Machine): void {
    super.rolledBack(node);
    this.#host(node.id).nodeState = this.#images.get(node.id) as NodeState;
  }

  driverOf({ id }: Machine): ReturnType<AgentRunner["driverOf"]> {
    return this.cluster.processes[id]?.agent.components?.driver;
  }

  /** Agents talk over TCP, so messages can be lost with a connection but never overtake each other. */
  arrivalMs(from: NodeId, to: NodeId, routedMs: number): number {
    const link = from * 32 + to;
    const atMs = Math.max(routedMs + this.knobs.roundTripMs / 2, this.#lastArrivalMs[link] ?? 0);
    this.#lastArrivalMs[link] = atMs;
    return atMs;
  }

  override message(node: Machine, from: NodeId, message: AppMessage): void {
    if (message.kind === "renew") this.#host(from).renewedAtMs = this.#world.nowMs;
    this.cluster.processes[node.id]?.events?.onApp(from, message);
  }

  inspect({ id }: Machine): void {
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
      this.cluster.checker.reported(host, pledgedFor);
      process.require(
        compareTokens(parseToken(host.nodeState.pledge), pledgedFor) >= 0,
        "not-durable",
        "reports a pledge that it has not recorded",
      );
    }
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
    const { states } = this.cluster;
    const { snapshot, entries } = node.disk;
    node.applied = Math.max(node.applied, snapshot.index);
    while (node.applied < node.seen.applied) {
      const entry = entries[node.applied - snapshot.index];
      if (entry === undefined)
        throw new Violation("applied-before-sync", `node ${node.id} applies an entry that is not durable`);
      this.#world.checker.applied(node.id, entry, states.apply(entry, states.at(node.applied++)).digest);
      this.addMachines();
    }
  }

  override check(): void {
    super.check();
    const { released } = this.cluster.truth;
    for (const node of this.#world.nodes) {
      if (node === undefined) continue;
      const host = this.#host(node.id);
      if (released !== null && tokensEqual(host.word.token, released.token) && host.mayWrite()) {
        throw new Violation("released-while-writable", `node ${node.id} can write under a lease that it has released`);
      }
      if (node.running) this.cluster.processes[node.id]?.relayServerEvents();
      else if (this.#launchedBy[node.id] !== launcherOf(host)) start(this.#world, node);
    }
  }

  override heal(): void {
    super.heal();
    for (const host of this.cluster.servers) {
      if (host?.config === undefined) continue;
      host.config = {
        ...host.config,
        maximumLagOnFailover: -1,
        tags: { ...host.config.tags, nofailover: false, nosync: false },
      };
      this.cluster.processes[host.id]?.reload({});
    }
  }

  override serve({ id }: Machine): void {
    const process = this.cluster.processes[id];
    const world = this.#world;
    this.clients.read();
    if (process === undefined || world.nowMs < this.#servedAtMs + 2 * world.knobs.leaseMs) return;
    this.#servedAtMs = world.nowMs;
    this.clients.repair(process);
    process.later(0, "resume", async () => {
      const outcome = await process.agent.components?.submit({ type: "pause", paused: false });
      if (outcome?.ok) world.acknowledged(process.machine, process.machine.applied);
    });
  }

  override lively(): string | null {
    return super.lively() ?? this.#wrongRole();
  }

  /** Every data node must show its true role in its view, and must have passed it to `on_role_change`. */
  #wrongRole(): string | null {
    const { truth, processes } = this.cluster;
    for (const { id, kind } of truth.members) {
      const { announcedRole } = this.#host(id);
      const role = currentHolder(truth) === id ? "primary" : "standby";
      const shown = processes[id]?.agent.components?.view().self.role;
      if (kind === "witness" || (shown === role && announcedRole === role)) continue;
      return `node ${id} is a ${role}, but shows "${shown}" and last announced "${announcedRole}"`;
    }
    return null;
  }

  override dump(node: Machine): string {
    const { nodeState, slots, primarySlotName } = this.#host(node.id);
    const { phase, current, durability } = this.cluster.processes[node.id]?.state ?? {};
    const details = { nodeState, slots: [...slots], primarySlotName, phase, current, durability };
    return `${super.dump(node).split("\n")[0]}\n  ${JSON.stringify({ word: this.#host(node.id).word, ...details })}`;
  }
}

function launcherOf({ life, phase }: AgentHost): number {
  return phase === "preparing" ? -1 - life : life;
}
