/**
 * Runs one schedule, event by event: it builds a world, connects its faults and checks, and ends the faults in time.
 * Invariants are checked after every event, and the first violation ends the schedule.
 */

import { suspendFailedPart } from "../../src/agent/adapters/part-scope.js";
import type { Snapshot } from "../../src/raft/types.js";
import { RaftChecker } from "../checks/raft/checker.js";
import { RaftRecovery } from "../checks/raft/recovery.js";
import { Injector } from "../engine/injector.js";
import type { Knobs } from "../engine/knobs.js";
import { Marks } from "../engine/marks.js";
import type { Trace } from "../engine/trace.js";
import { Violation } from "../engine/violation.js";
import { heal } from "../faults/raft/heal.js";
import { leaveJointByHand, startOperations } from "../faults/raft/operations.js";
import { readDisk, replaceHalted } from "../faults/raft/replacement.js";
import { type Scenario, Script } from "../scenarios/script.js";
import type { StackOptions } from "../stacks/options.js";
import { planSchedule } from "../stacks/stacks.js";
import type { Disk } from "../world/disk/disk.js";
import type { AgentRunner } from "../world/machines/layer.js";
import type { SimulatedNode } from "../world/machines/simulated-node.js";
import { addNode } from "../world/machines/startup.js";
import { World } from "../world/machines/world.js";
import { dispatch, settle } from "./dispatch.js";
import { dump } from "./dump.js";

export interface ScheduleOptions extends StackOptions {
  readonly trace?: Trace;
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

/** A normal schedule has a few thousand events. */
const mostEvents = 1_000_000;
const probesPerElectionTimeout = 4;

export class ScheduleRun {
  readonly world: World;
  readonly #checker: RaftChecker;
  readonly #scenario: Scenario | undefined;
  #script: Script | undefined;
  #events = 0;

  constructor(options: ScheduleOptions) {
    const marks = new Marks();
    const disks: Array<Disk | undefined> = [undefined];
    this.#checker = new RaftChecker(disks, marks);
    this.#scenario = options.scenario;
    this.world = new World({
      ...planSchedule(options),
      seed: options.seed,
      nodes: options.nodes,
      injector: options.injector ?? new Injector(),
      trace: options.trace ?? null,
      isScripted: options.scenario !== undefined,
      hasAgents: (options.stack ?? "raft") !== "raft",
      marks,
      disks,
      observer: this.#checker,
      readDisk: (node) => readDisk(this.world, node, this.#checker.configurations.at(-1)),
    });
  }

  run(): ScheduleResult {
    const { world } = this;
    try {
      if (world.layer.runner !== undefined) throw new Error("real agents need simulate(), which drains their promises");
      this.#begin();
      while (!world.isOver && world.queue.next()) {
        this.#handle();
        settle(world);
      }
    } catch (error) {
      world.fail(error);
    }
    return this.#result();
  }

  /**
   * Handles one event per immediate. Between two immediates Node drains all microtasks and reports unhandled rejections,
   * which would end a real agent. They are queued in batches to avoid a turn of the event loop per event.
   */
  async runAgents(runner: AgentRunner): Promise<ScheduleResult> {
    const { world } = this;
    const step = () => {
      if (world.isOver) return;
      try {
        const last = world.nodes[world.queue.node];
        if (last !== undefined) runner.inspect(last);
        runner.check();
        if (this.#script?.resumes()) return;
        if (world.queue.next()) this.#handle();
        else world.isOver = true;
      } catch (error) {
        world.fail(error);
      }
    };
    const onRejection = (error: unknown) => suspendFailedPart(error) || world.fail(error);
    process.on("unhandledRejection", onRejection);
    this.#begin();
    while (!world.isOver) {
      for (let i = 0; i < 256; i++) setImmediate(step);
      await new Promise((resolve) => setImmediate(resolve));
    }
    process.off("unhandledRejection", onRejection);
    return this.#result();
  }

  #result(): ScheduleResult {
    const { world } = this;
    const { violation } = world;
    return {
      seed: world.seed,
      knobs: world.knobs,
      layerKnobs: world.layer.knobs,
      events: this.#events,
      simulatedMs: world.nowMs,
      hash: world.hash,
      marks: world.marks,
      violation,
      dump: violation === null ? [] : dump(world),
    };
  }

  #begin(): void {
    const { world } = this;
    const { knobs, layer } = world;
    const voters = Array.from({ length: knobs.initialVoters }, (_, i) => i + 1);
    const config = { voters, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const data = layer.begin(voters);
    const index = data === null ? 0 : 1;
    const snapshot: Snapshot = { index, term: index, config, data: data ?? new Uint8Array() };
    this.#checker.begin(snapshot);
    const hardState = { term: 1, vote: 0, commit: 1 };
    for (const id of voters) addNode(world, data && { hardState, snapshot, entries: [] }, id);
    if (knobs.warmStart) world.campaign(world.nodes[world.operationsRandom.pick(voters)] as SimulatedNode);
    startOperations(world);
    settle(world);
    const endFaults = () => this.#endFaults();
    if (this.#scenario === undefined) world.after(layer.knobs.faultsMs, "heal", endFaults);
    else {
      this.#script = new Script(world);
      this.#scenario.run(this.#script).then(() => world.after(0, "heal", endFaults), world.fail);
    }
  }

  #handle(): void {
    const { world } = this;
    world.nowMs = world.queue.timeMs;
    world.injector.nowMs = world.nowMs;
    if (++this.#events > mostEvents)
      throw new Violation("runaway", `more than ${mostEvents} events: a storm of messages`);
    dispatch(world);
  }

  #endFaults(): void {
    const { world } = this;
    const recovery = new RaftRecovery(world, heal(world));
    world.layer.runner?.heal();
    this.#probeLater(recovery);
  }

  /** Ends the schedule once the cluster has recovered. Until then, an operator makes repairs and clients keep trying. */
  #probeLater(recovery: RaftRecovery): void {
    const { world } = this;
    world.after(world.knobs.electionTimeoutMs / probesPerElectionTimeout, "probe", () => {
      world.isOver = recovery.isComplete();
      if (world.isOver) return;
      leaveJointByHand(world);
      replaceHalted(world);
      const leader = world.leader();
      if (leader?.status?.termCommitted === true) world.layer.serve(leader);
      this.#probeLater(recovery);
    });
  }
}
