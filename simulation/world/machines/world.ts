/** The machines of one schedule in simulated ("true") time: Raft cores, their disks and clocks, and the network between them. */

import type { ConfChange, LogIndex, Message, NodeId, ProposeResult, ReadToken } from "../../../src/raft/types.js";
import type { AppMessage } from "../../../src/transport/types.js";
import { copyMessage } from "../../engine/copy.js";
import { EventKind } from "../../engine/event-kind.js";
import { EventQueue } from "../../engine/event-queue.js";
import { EventRandom, streamOf } from "../../engine/event-random.js";
import { Firewall } from "../../engine/firewall.js";
import type { FaultKind, Injector } from "../../engine/injector.js";
import type { Knobs } from "../../engine/knobs.js";
import type { Marks } from "../../engine/marks.js";
import { Network } from "../../engine/network.js";
import { mix, Random } from "../../engine/random.js";
import type { Scope } from "../../engine/scope.js";
import type { Trace } from "../../engine/trace.js";
import { threw, Violation } from "../../engine/violation.js";
import type { Work } from "../../engine/work.js";
import type { Disk } from "../disk/disk.js";
import type { AgentRunner, Layer } from "./layer.js";
import type { RaftObserver } from "./observer.js";
import { readKey, type SimulatedNode } from "./simulated-node.js";

export interface Job {
  /** Shown in traces. */
  readonly name: string;
  readonly run: () => void;
}

/** Spare ids for members that join during the schedule; ids are never reused. */
const spareNodes = 4;

export interface WorldOptions {
  readonly seed: number;
  readonly nodes: number;
  readonly knobs: Knobs;
  readonly injector: Injector;
  readonly trace: Trace | null;
  readonly isScripted: boolean;
  /** False in the Raft-only stack. */
  readonly hasAgents: boolean;
  readonly marks: Marks;
  /** The world adds each machine's disk at the index of its ID. */
  readonly disks: Array<Disk | undefined>;
  readonly observer: RaftObserver;
  /** Recovers a node's disk before a restart. Returns false if the node must not start. */
  readonly readDisk: (node: SimulatedNode) => boolean;
  createLayer(world: World): Layer;
}

export class World {
  readonly seed: number;
  readonly knobs: Knobs;
  readonly injector: Injector;
  readonly layer: Layer;
  readonly marks: Marks;
  readonly nodes: Array<SimulatedNode | undefined> = [undefined];
  readonly disks: Array<Disk | undefined>;
  readonly maxNodes: number;
  readonly queue = new EventQueue();
  readonly network: Network;
  readonly firewall = new Firewall();
  readonly observer: RaftObserver;
  readonly readDisk: WorldOptions["readDisk"];
  readonly eventRandom: EventRandom;
  readonly diskRandom: Random;
  readonly clockRandom: Random;
  readonly operationsRandom: Random;
  readonly crashRandom: Random;
  readonly trace: Trace | null;
  /** True if a scenario takes the place of the random faults. */
  readonly isScripted: boolean;
  nowMs = 0;
  healed = false;
  /** No new fault begins until then. */
  faultsPausedUntilMs = 0;
  /** The highest index of an acknowledged proposal. */
  maxAcknowledged = 0;
  /** The index of the first proposal that was acknowledged after the faults; 0: none yet. */
  firstAfterFaults = 0;
  /** For each term, the true time at which its last confirmed read was requested on the leader. */
  readonly confirmedReadMs = new Map<number, number>();
  /** When the last pending effect of a fault ends. */
  latestEffectMs = 0;
  /** Nodes whose Raft node was called during this event and may have output. */
  readonly touched: SimulatedNode[] = [];
  /** A hash of every event and the resulting Raft state. */
  hash = 0;
  isOver = false;
  violation: Violation | null = null;
  /** Set this to count the agents' work. */
  work: Work | null = null;
  readonly #hasAgents: boolean;

  constructor(options: WorldOptions) {
    const { seed } = options;
    this.seed = seed;
    this.knobs = options.knobs;
    this.injector = options.injector;
    this.trace = options.trace;
    this.isScripted = options.isScripted;
    this.marks = options.marks;
    this.disks = options.disks;
    this.observer = options.observer;
    this.readDisk = options.readDisk;
    this.maxNodes = options.nodes + spareNodes;
    this.#hasAgents = options.hasAgents;
    this.eventRandom = new EventRandom(seed);
    // No change to the agent affects the Raft-only stack, so its recorded seeds keep one stream for each purpose.
    const stream = (purpose: number): Random => (options.hasAgents ? this.eventRandom : new Random(seed, purpose));
    this.diskRandom = stream(2);
    this.clockRandom = stream(3);
    this.operationsRandom = stream(4);
    this.crashRandom = stream(5);
    this.network = new Network(this.knobs, stream(6), this.marks, this.injector, this.maxNodes);
    this.layer = options.createLayer(this);
  }

  /** Ends the schedule. The first violation counts. */
  readonly fail = (error: unknown): void => {
    this.violation ??= error instanceof Violation ? error : threw(error);
    this.isOver = true;
  };

  /** Shows a node to the observer after its Raft node may have changed. */
  observe(node: SimulatedNode): void {
    if (node.raft === null) return;
    const { seen } = node;
    seen.take(node.raft);
    const state = mix(seen.term * 8 + seen.role.length, seen.commit * 4096 + seen.lastIndex);
    this.hash = mix(this.hash, state);
    this.observer.observe(node.id, seen);
  }

  injects(kind: FaultKind, node: NodeId = 0): boolean {
    return this.injector.allows(kind, node);
  }

  get faultsPaused(): boolean {
    return this.healed || this.nowMs < this.faultsPausedUntilMs;
  }

  effect(atMs: number): void {
    if (atMs > this.latestEffectMs) this.latestEffectMs = atMs;
  }

  note(line: string): void {
    this.trace?.note(`${this.nowMs.toFixed(3)} ${line}`);
  }

  // ---- messages

  sendRaft(message: Message, node: SimulatedNode): void {
    const { from, to } = message;
    if (from !== node.id) throw new Violation("forged", `node ${node.id} sends as ${from}`);
    if (to === from) throw new Violation("self-message", `node ${to} sends ${message.type} to itself`);
    this.observer.sending(message);
    if (this.nodes[to] === undefined) return;
    this.#route(from, to, EventKind.deliver, 0, this.knobs.copyMessages ? copyMessage(message) : message);
  }

  send(from: NodeId, to: NodeId, message: AppMessage): void {
    if (this.nodes[to] !== undefined) this.#route(from, to, EventKind.deliverLayer, from, message);
  }

  #route(from: NodeId, to: NodeId, kind: number, life: number, payload: unknown): void {
    const { network } = this;
    this.work?.send(payload);
    if (!this.firewall.delivers(from, to)) return;
    network.route(from, to, this.nowMs, this.nowMs < this.faultsPausedUntilMs);
    if (network.arrivalMs < 0) return;
    network.arrivalMs = this.layer.runner?.arrivalMs(from, to, network.arrivalMs) ?? network.arrivalMs;
    this.queue.push(network.arrivalMs, kind, to, life, payload);
    if (!this.healed) this.effect(network.arrivalMs);
    if (network.duplicateArrivalMs < 0) return;
    this.queue.push(network.duplicateArrivalMs, kind, to, life, payload);
    this.effect(network.duplicateArrivalMs);
  }

  /** True if a message in flight carries a configuration after `index`. */
  configurationUnderWayAfter(index: LogIndex): boolean {
    return this.queue.some((kind, payload) => {
      if (kind !== EventKind.deliver) return false;
      const message = payload as Message;
      if (message.type !== "AppendEntries") return false;
      return message.entries.some((entry) => entry.type === "config" && entry.index > index);
    });
  }

  linked(from: NodeId, to: NodeId): boolean {
    return this.network.linked(from, to) && this.firewall.delivers(from, to);
  }

  // ---- operations

  after(afterMs: number, name: string, run: () => void): void {
    this.schedule(afterMs, 0, { name, run });
  }

  /** Calls `run` at random intervals with the given mean, which may be infinite. */
  repeat(name: string, everyMs: number, run: () => void): void {
    if (!Number.isFinite(everyMs)) return;
    const random = this.#hasAgents ? streamOf(this.seed, 0, `times of ${name}`) : this.operationsRandom;
    const later = (): void =>
      this.after(random.exponential(everyMs), name, () => {
        later();
        run();
      });
    later();
  }

  /** A job of a node is dropped if its agent or machine crashes first. A paused agent runs it when it resumes. */
  schedule(afterMs: number, node: NodeId | 0, payload: Job, scope: Scope = "agent"): void {
    const atMs = this.nowMs + afterMs;
    const target = this.nodes[node];
    if (target === undefined) this.queue.push(atMs, EventKind.world, 0, 0, payload);
    else if (scope === "agent") this.queue.push(atMs, EventKind.layer, node, target.life, payload);
    else this.queue.push(atMs, EventKind.machine, node, target.machineLife, payload);
  }

  propose(node: SimulatedNode, data: Uint8Array): number {
    if (node.raft === null) return 0;
    const result = node.raft.propose(data, node.now(this.nowMs));
    if (result.ok) node.proposals.set(result.index, result.term);
    else this.marks.proposalRefused++;
    this.touched.push(node);
    return result.ok ? result.index : 0;
  }

  acknowledged(index: number): void {
    this.marks.proposalAcknowledged++;
    if (index > this.maxAcknowledged) this.maxAcknowledged = index;
    if (this.healed && this.firstAfterFaults === 0) this.firstAfterFaults = index;
  }

  readIndex(node: SimulatedNode): ReadToken | null {
    if (node.raft === null) return null;
    const token = node.raft.readIndex(node.now(this.nowMs));
    const leaderAtMs = node.leads ? this.nowMs : null;
    node.reads.set(readKey(token.term, token.sequence), { acknowledged: this.maxAcknowledged, leaderAtMs });
    this.touched.push(node);
    return token;
  }

  changeConfiguration(node: SimulatedNode, change: ConfChange): ProposeResult {
    if (node.raft === null) return { ok: false, reason: "not-leader", message: "the agent is down" };
    const before = node.raft.status();
    const result = node.raft.proposeConfChange(change, node.now(this.nowMs));
    if (result.ok) {
      this.marks.configurationProposed++;
      this.observer.changing(node.id, before, change);
    } else this.marks.configurationRefused++;
    this.touched.push(node);
    return result;
  }

  transferLeadership(node: SimulatedNode, to: NodeId): void {
    this.marks.transferAsked++;
    if (this.#viaDriver(node, "transfer", (driver) => driver?.transferLeadership(to))) return;
    node.raft?.transferLeadership(to, node.now(this.nowMs));
    this.touched.push(node);
  }

  campaign(node: SimulatedNode): void {
    this.marks.campaignAsked++;
    if (this.#viaDriver(node, "campaign", (driver) => driver?.campaign())) return;
    node.raft?.campaign(node.now(this.nowMs));
    this.touched.push(node);
  }

  /** Runs `act` as an event of the node's real agent. Returns false if the world drives the Raft node itself. */
  #viaDriver(node: SimulatedNode, name: string, act: (driver: ReturnType<AgentRunner["driverOf"]>) => void): boolean {
    const { runner } = this.layer;
    if (runner !== undefined) this.schedule(1, node.id, { name, run: () => act(runner.driverOf(node)) });
    return runner !== undefined;
  }

  leader(): SimulatedNode | null {
    let best: SimulatedNode | null = null;
    for (const node of this.nodes) {
      if (node === undefined || !node.leads || node.pausedUntilMs > this.nowMs) continue;
      if (best === null || node.term > best.term) best = node;
    }
    return best;
  }
}
