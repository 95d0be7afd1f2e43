/**
 * Runs one schedule, event by event in simulated ("true") time: real Raft cores on a faulty network, faulty disks and
 * drifting clocks. Invariants are checked after every event, and the first violation ends the schedule.
 */

import { RolledBackError } from "../../../src/raft/errors.js";
import type {
  ConfChange,
  LogIndex,
  Message,
  NodeId,
  ProposeResult,
  RaftNode,
  ReadToken,
  Snapshot,
} from "../../../src/raft/types.js";
import type { AppMessage } from "../../../src/transport/types.js";
import { RaftChecker } from "../../checks/raft/checker.js";
import { Liveness } from "../../checks/raft/recovery.js";
import { copyMessage } from "../../engine/copy.js";
import { EventKind } from "../../engine/event-kind.js";
import { EventQueue } from "../../engine/event-queue.js";
import { Firewall } from "../../engine/firewall.js";
import { type FaultKind, Injector } from "../../engine/injector.js";
import type { Knobs } from "../../engine/knobs.js";
import { Marks } from "../../engine/marks.js";
import { Network } from "../../engine/network.js";
import { mix, Random } from "../../engine/random.js";
import type { Trace } from "../../engine/trace.js";
import { Violation } from "../../engine/violation.js";
import { startOperations } from "../../faults/raft/operations.js";
import { endIfUnproven, stopRolledBack } from "../../faults/raft/rollback.js";
import { calmIfScripted } from "../../scenarios/calm.js";
import { withLastingFaults } from "../../scenarios/liveness/schedule.js";
import { type Scenario, Script } from "../../scenarios/script.js";
import { dump, eventLine, threw } from "../../schedule/dump.js";
import { planSchedule, type Stack } from "../../stacks/stacks.js";
import type { ClusterKnobs } from "../conditions/knobs.js";
import type { Disk, DiskWrite } from "../disk/disk.js";
import type { AgentRunner, Layer, Scope } from "./layer.js";
import { addNode, scheduleTick, start } from "./lifecycle.js";
import { checkLeaseHold, pump, readKey, synced, written } from "./node-loop.js";
import type { SimulatedNode } from "./simulated-node.js";

interface Job {
  /** Shown in traces. */
  readonly name: string;
  readonly run: () => void;
}

export interface ScheduleOptions {
  readonly seed: number;
  readonly nodes: number;
  /** Default: "raft". */
  readonly stack?: Stack;
  readonly clusterKnobs?: Partial<ClusterKnobs>;
  readonly trace?: Trace;
  /** Overrides drawn knobs. */
  readonly set?: Partial<Knobs>;
  /** Omits selected faults and operations. */
  readonly injector?: Injector;
  /** Replaces the random faults and operations. Implies the agent stack. */
  readonly scenario?: Scenario;
}

export interface ScheduleResult {
  readonly seed: number;
  readonly knobs: Knobs;
  readonly layerKnobs: Readonly<Record<string, unknown>>;
  readonly events: number;
  readonly simulatedMs: number;
  /** A hash of every event and the resulting Raft state. */
  readonly hash: number;
  readonly marks: Marks;
  readonly violation: Violation | null;
  /** Per node, for the report of a failure. */
  readonly dump: readonly string[];
}

/** Spare ids for members that join during the schedule; ids are never reused. */
const spareNodes = 4;
/** A normal schedule has a few thousand events. */
const mostEvents = 1_000_000;

export function runSchedule(options: ScheduleOptions): ScheduleResult {
  return new World(options).run();
}

/** Runs a schedule of any stack. Only one may run at a time in a thread. */
export async function simulate(options: ScheduleOptions): Promise<ScheduleResult> {
  const world = new World(calmIfScripted(options.stack === "liveness" ? withLastingFaults(options) : options));
  return world.layer.runner === undefined ? world.run() : world.runAgents(world.layer.runner);
}

export class World {
  readonly seed: number;
  readonly knobs: Knobs;
  readonly injector: Injector;
  readonly layer: Layer;
  readonly marks = new Marks();
  readonly nodes: Array<SimulatedNode | undefined> = [undefined];
  readonly disks: Array<Disk | undefined> = [undefined];
  readonly maxNodes: number;
  readonly queue = new EventQueue();
  readonly network: Network;
  readonly firewall = new Firewall();
  readonly checker: RaftChecker;
  readonly diskRandom: Random;
  readonly clockRandom: Random;
  readonly operationsRandom: Random;
  readonly crashRandom: Random;
  readonly #trace: Trace | null;
  readonly #liveness: Liveness;
  readonly scenario: Scenario | undefined;
  #script: Script | undefined;
  nowMs = 0;
  healed = false;
  /** No new fault begins until then. */
  faultsPausedUntilMs = 0;
  /** The highest index of an acknowledged proposal. */
  maxAcknowledged = 0;
  /** For each term, the true time at which its last confirmed read was requested on the leader. */
  readonly confirmedReadMs = new Map<number, number>();
  /** When the last pending effect of a fault ends. */
  latestEffectMs = 0;
  /** Nodes whose core was called during this event and may have output. */
  readonly #touched: SimulatedNode[] = [];
  #events = 0;
  #hash = 0;
  isOver = false;
  #violation: Violation | null = null;

  constructor(options: ScheduleOptions) {
    const { seed, nodes, trace, injector } = options;
    this.seed = seed;
    this.scenario = options.scenario;
    this.#trace = trace ?? null;
    this.injector = injector ?? new Injector();
    const { knobs, createLayer } = planSchedule(options);
    this.knobs = knobs;
    this.maxNodes = nodes + spareNodes;
    this.diskRandom = new Random(seed, 2);
    this.clockRandom = new Random(seed, 3);
    this.operationsRandom = new Random(seed, 4);
    this.crashRandom = new Random(seed, 5);
    this.network = new Network(this.knobs, new Random(seed, 6), this.marks, this.injector, this.maxNodes);
    this.checker = new RaftChecker(this.disks, this.marks);
    this.#liveness = new Liveness(this);
    this.layer = createLayer(this);
  }

  run(): ScheduleResult {
    try {
      if (this.layer.runner !== undefined) throw new Error("real agents need simulate(), which drains their promises");
      this.#begin();
      while (!this.isOver && this.queue.next()) {
        this.#handle();
        this.#settle();
      }
    } catch (error) {
      this.fail(error);
    }
    return this.#result();
  }

  /**
   * Handles one event per immediate. Between two immediates Node drains all microtasks and reports unhandled rejections,
   * which would end a real agent. They are queued in batches to avoid a turn of the event loop per event.
   */
  async runAgents(runner: AgentRunner): Promise<ScheduleResult> {
    const step = () => {
      if (this.isOver) return;
      try {
        const last = this.nodes[this.queue.node];
        if (last !== undefined) runner.inspect(last);
        runner.check();
        if (this.#script?.resumes()) return;
        if (this.queue.next()) this.#handle();
        else this.isOver = true;
      } catch (error) {
        this.fail(error);
      }
    };
    process.on("unhandledRejection", this.fail);
    this.#begin();
    while (!this.isOver) {
      for (let i = 0; i < 256; i++) setImmediate(step);
      await new Promise((resolve) => setImmediate(resolve));
    }
    process.off("unhandledRejection", this.fail);
    return this.#result();
  }

  /** Ends the schedule. The first violation counts. */
  readonly fail = (error: unknown): void => {
    this.#violation ??= error instanceof Violation ? error : threw(error);
    this.isOver = true;
  };

  #result(): ScheduleResult {
    const violation = this.#violation;
    return {
      seed: this.seed,
      knobs: this.knobs,
      layerKnobs: this.layer.knobs,
      events: this.#events,
      simulatedMs: this.nowMs,
      hash: this.#hash,
      marks: this.marks,
      violation,
      dump: violation === null ? [] : dump(this),
    };
  }

  #begin(): void {
    const { knobs, layer } = this;
    const voters = Array.from({ length: knobs.initialVoters }, (_, i) => i + 1);
    const config = { voters, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const data = layer.begin(voters);
    const index = data === null ? 0 : 1;
    const snapshot: Snapshot = { index, term: index, config, data: data ?? new Uint8Array() };
    this.checker.begin(snapshot);
    const hardState = { term: 1, vote: 0, commit: 1 };
    for (const id of voters) addNode(this, data && { hardState, snapshot, entries: [] }, id);
    if (knobs.warmStart) this.campaign(this.nodes[this.operationsRandom.pick(voters)] as SimulatedNode);
    startOperations(this);
    this.#settle();
    const heal = () => this.#liveness.heal();
    if (this.scenario === undefined) this.after(layer.knobs.faultsMs, "heal", heal);
    else {
      this.#script = new Script(this);
      this.scenario.run(this.#script).then(() => this.after(0, "heal", heal), this.fail);
    }
  }

  /** Processes the output of the cores that were called during this event. */
  #settle(): void {
    for (let node = this.#touched.pop(); node !== undefined; node = this.#touched.pop()) {
      pump(this, node);
      this.observe(node);
    }
  }

  // ---- events

  #handle(): void {
    const { queue } = this;
    const { kind, life, payload } = queue;
    const id = queue.node;
    this.nowMs = queue.timeMs;
    this.injector.nowMs = this.nowMs;
    this.#events++;
    if (this.#events > mostEvents)
      throw new Violation("runaway", `more than ${mostEvents} events: a storm of messages`);
    this.#hash = mix(mix(this.#hash, (this.nowMs * 1000) | 0), (kind << 8) | id);
    this.#trace?.add(eventLine(this, kind, id, payload));
    if (id === 0) {
      (payload as Job).run();
      return;
    }
    const node = this.nodes[id] as SimulatedNode;
    if (kind === EventKind.restart) {
      if (node.core === null && node.life === life) start(this, node);
    } else if (kind === EventKind.machine) {
      if (node.machineLife === life) (payload as Job).run();
    } else if (node.running) this.#handleAgent(node, kind, life, payload);
  }

  /** @param life the process lifetime that the event belongs to or, for an application message, its sender */
  #handleAgent(node: SimulatedNode, kind: number, life: number, payload: unknown): void {
    if (kind !== EventKind.deliver && kind !== EventKind.deliverLayer && node.life !== life) return;
    if (node.pausedUntilMs > this.nowMs) {
      // A paused process handles its events in order when it resumes.
      this.queue.push(node.pausedUntilMs, kind, node.id, life, payload);
      return;
    }
    const { core } = node;
    if (core === null) {
      if (kind === EventKind.layer) (payload as Job).run();
      return;
    }
    if (endIfUnproven(this, node)) return;
    const driver = this.layer.runner?.driverOf(node);
    switch (kind) {
      case EventKind.tick:
        core.tick(node.now(this.nowMs));
        scheduleTick(this, node);
        pump(this, node);
        this.observe(node);
        this.#checkStall(node);
        checkLeaseHold(this, node);
        break;
      case EventKind.deliver:
        if (driver !== undefined) driver.step(payload as Message);
        else this.#deliver(node, core, payload as Message);
        break;
      case EventKind.deliverLayer:
        this.layer.runner?.message(node, life, payload as AppMessage);
        break;
      case EventKind.written:
        written(this, node, payload as DiskWrite);
        break;
      case EventKind.synced:
        synced(this, node);
        break;
      case EventKind.peerLost:
        (driver ?? core).reportUnreachable(payload as NodeId);
        pump(this, node);
        break;
      case EventKind.layer:
        (payload as Job).run();
        break;
      default:
        throw new Error(`unknown event ${kind}`);
    }
    this.observe(node);
  }

  #deliver(node: SimulatedNode, core: RaftNode, message: Message): void {
    try {
      core.step(message, node.now(this.nowMs));
    } catch (error) {
      // This error is legitimate only if the disk really was rolled back.
      if (!(error instanceof RolledBackError) || node.rolledBack === null) throw error;
      stopRolledBack(this, node);
      return;
    }
    pump(this, node);
  }

  /** A leader steps down when its disk has kept it from applying a committed entry for an election timeout (R28). */
  #checkStall(node: SimulatedNode): void {
    if (node.core === null || node.job?.kind !== "ready") return;
    const { electionTimeoutMs } = this.knobs;
    const nowMs = node.now(this.nowMs);
    if (nowMs - node.jobSinceMs >= electionTimeoutMs) this.marks.diskStalled++;
    if (!node.leads || node.seen.applied === node.seen.commit || nowMs === node.jobSinceMs) return;
    node.applyBlockedSinceMs ??= nowMs;
    if (nowMs - node.applyBlockedSinceMs < electionTimeoutMs) return;
    throw new Violation("stalled-leader", `node ${node.id} leads, its disk is silent since ${node.jobSinceMs}`);
  }

  /** Checks a node after its core may have changed. */
  observe(node: SimulatedNode): void {
    if (node.core === null) return;
    const { seen } = node;
    seen.take(node.core);
    const state = mix(seen.term * 8 + seen.role.length, seen.commit * 4096 + seen.lastIndex);
    this.#hash = mix(this.#hash, state);
    this.checker.observe(node.id, seen);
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
    this.#trace?.note(`${this.nowMs.toFixed(3)} ${line}`);
  }

  // ---- messages

  sendRaft(message: Message, node: SimulatedNode): void {
    const { from, to } = message;
    if (from !== node.id) throw new Violation("forged", `node ${node.id} sends as ${from}`);
    if (to === from) throw new Violation("self-message", `node ${to} sends ${message.type} to itself`);
    this.checker.sending(message);
    if (this.nodes[to] === undefined) return;
    this.#route(from, to, EventKind.deliver, 0, this.knobs.copyMessages ? copyMessage(message) : message);
  }

  send(from: NodeId, to: NodeId, message: AppMessage): void {
    if (this.nodes[to] !== undefined) this.#route(from, to, EventKind.deliverLayer, from, message);
  }

  #route(from: NodeId, to: NodeId, kind: number, life: number, payload: unknown): void {
    const { network } = this;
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
    this.after(this.operationsRandom.exponential(everyMs), name, () => {
      this.repeat(name, everyMs, run);
      run();
    });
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
    if (node.core === null) return 0;
    const result = node.core.propose(data, node.now(this.nowMs));
    if (result.ok) node.proposals.set(result.index, result.term);
    else this.marks.proposalRefused++;
    this.#touched.push(node);
    return result.ok ? result.index : 0;
  }

  acknowledged(index: number): void {
    this.marks.proposalAcknowledged++;
    if (index > this.maxAcknowledged) this.maxAcknowledged = index;
    this.#liveness.acknowledged(index);
  }

  readIndex(node: SimulatedNode): ReadToken | null {
    if (node.core === null) return null;
    const token = node.core.readIndex(node.now(this.nowMs));
    const leaderAtMs = node.leads ? this.nowMs : null;
    node.reads.set(readKey(token.term, token.sequence), { acknowledged: this.maxAcknowledged, leaderAtMs });
    this.#touched.push(node);
    return token;
  }

  changeConfiguration(node: SimulatedNode, change: ConfChange): ProposeResult {
    if (node.core === null) return { ok: false, reason: "not-leader", message: "the agent is down" };
    const before = node.core.status();
    const result = node.core.proposeConfChange(change, node.now(this.nowMs));
    if (result.ok) {
      this.marks.configurationProposed++;
      this.checker.changing(node.id, before, change);
    } else this.marks.configurationRefused++;
    this.#touched.push(node);
    return result;
  }

  transferLeadership(node: SimulatedNode, to: NodeId): void {
    this.marks.transferAsked++;
    if (this.#viaDriver(node, "transfer", (driver) => driver?.transferLeadership(to))) return;
    node.core?.transferLeadership(to, node.now(this.nowMs));
    this.#touched.push(node);
  }

  campaign(node: SimulatedNode): void {
    this.marks.campaignAsked++;
    if (this.#viaDriver(node, "campaign", (driver) => driver?.campaign())) return;
    node.core?.campaign(node.now(this.nowMs));
    this.#touched.push(node);
  }

  /** Runs `act` as an event of the node's real agent. Returns false if the world drives the core itself. */
  #viaDriver(node: SimulatedNode, name: string, act: (driver: ReturnType<AgentRunner["driverOf"]>) => void): boolean {
    const { runner } = this.layer;
    if (runner !== undefined) this.schedule(1, node.id, { name, run: () => act(runner.driverOf(node)) });
    return runner !== undefined;
  }

  addMachine(): NodeId {
    return this.nodes.length <= this.maxNodes ? addNode(this, null) : 0;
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
