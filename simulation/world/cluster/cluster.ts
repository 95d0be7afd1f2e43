/** The servers, agents and committed state of one simulated cluster, shared by its models, faults and checks. */

import { decodeCommand } from "../../../src/control/consensus/codec.js";
import { applyCommand } from "../../../src/control/consensus/state.js";
import { currentHolder, memberById } from "../../../src/control/membership/members.js";
import type { ControlState } from "../../../src/control/types.js";
import type { Entry, NodeId } from "../../../src/raft/types.js";
import { Checker } from "../../checks/cluster/checker.js";
import { Crashes } from "../../checks/cluster/crashes.js";
import { Random } from "../../engine/random.js";
import { Disks } from "../../faults/cluster/disks.js";
import { PromotionWaits } from "../../faults/cluster/promotion-waits.js";
import { checkVoters } from "../../faults/cluster/restarts.js";
import { Swaps } from "../../faults/cluster/swaps.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { AgentHost } from "../agent/host.js";
import { initialState } from "../conditions/initial-state.js";
import type { ClusterKnobs } from "../conditions/knobs.js";
import { type ClusterMarks, clusterMarks } from "../conditions/marks.js";
import { crash } from "../machines/lifecycle.js";
import type { SimulatedNode } from "../machines/simulated-node.js";
import type { World } from "../machines/world.js";
import type { Server } from "../postgres/server.js";
import { Branch } from "../postgres/wal.js";
import { SwitchoverWaits } from "./pooler.js";
import { remoteIds } from "./remote-site.js";
import { RetentionModel } from "./retention.js";

export class Cluster {
  readonly marks: ClusterMarks;
  readonly random: Random;
  readonly retention: RetentionModel;
  readonly swaps: Swaps;
  readonly checker = new Checker(this);
  readonly crashes = new Crashes(this);
  readonly disks = new Disks(this);
  readonly promotionWaits = new PromotionWaits(this);
  readonly switchoverWaits = new SwitchoverWaits(this);
  /** Indexed by node ID, like `processes`. */
  readonly servers: Array<AgentHost | undefined> = [undefined];
  readonly processes: Array<AgentProcess | undefined> = [undefined];
  readonly root = new Branch(null, 16, 1, 0);
  /** The newest state that any node has applied, computed independently of the agents. */
  truth: ControlState;
  applied = 0;
  /** The voters of the newest committed Raft configuration. */
  voters: readonly NodeId[];
  /** The nodes on one side of a partition of the replication network. */
  dataPartition = new Set<NodeId>();
  #hadSyncStandbys = false;

  constructor(
    readonly world: World,
    readonly knobs: ClusterKnobs,
  ) {
    this.random = new Random(world.seed, 21);
    this.retention = new RetentionModel(this);
    this.swaps = new Swaps(this);
    this.marks = Object.assign(world.marks, clusterMarks());
    this.truth = initialState(world.knobs.initialVoters, world.knobs.leaseMs, knobs);
    this.voters = Array.from({ length: world.knobs.initialVoters }, (_, index) => index + 1);
  }

  /** True once the faults of this layer may begin. */
  get isWarm(): boolean {
    return this.#hadSyncStandbys || this.world.nowMs >= this.knobs.warmUpMs;
  }

  /** True if a primary is writable and, in quorum mode, a synchronous standby could replace it. */
  get canFailOver(): boolean {
    const { durability, members } = this.truth;
    return this.writable !== undefined && (durability.mode === "async" || durability.acks > 0 || members.length < 3);
  }

  get writable(): AgentHost | undefined {
    return this.servers.find((server) => server?.mayWrite());
  }

  /** A server of this cluster or of the other site. */
  serverAt(id: NodeId): Server | undefined {
    return this.servers[id] ?? this.swaps.remote.servers.find((server) => server.id === id);
  }

  /** Any server that is out of recovery, with or without a lease. */
  somePrimary(): AgentHost | undefined {
    return this.random.pick(this.servers.filter((server) => server?.phase === "primary" || server?.orphans));
  }

  someAgent(): AgentProcess | undefined {
    return this.random.pick(this.processes.filter((one) => one && one.machine.pausedUntilMs <= this.world.nowMs));
  }

  /** An exponentially distributed delay, which is short while no faults are injected. */
  delay(meanMs: number): number {
    return this.random.exponential(this.world.faultsPaused ? Math.min(meanMs, 5) : meanMs);
  }

  /** Decides whether a fault happens now. In a scenario, only the script causes faults. */
  chance(probability: number): boolean {
    if (this.world.scenario !== undefined) return false;
    return !this.world.faultsPaused && this.isWarm && this.random.chance(probability);
  }

  /** Runs a fault or operation at random times until the faults end, and counts it in the mark `name`. */
  readonly repeatFault = (name: string, everyMs: number, act: () => void): void => {
    const { world } = this;
    world.marks.count(name, 0);
    world.repeat(name, everyMs, () => {
      if (!this.chance(1) || !world.injects(name)) return;
      world.marks.count(name);
      world.note(`fault ${name}`);
      act();
    });
  };

  /** Calls `run` unless the machine crashes first. */
  later(id: NodeId, afterMs: number, name: string, run: () => void): void {
    this.world.schedule(afterMs, id, { name, run }, "machine");
  }

  /** Whether data gets from one server to the other, on a connection that the receiver has opened or, if not, the sender. */
  dataLinked(from: NodeId, to: NodeId, isReceiverClient = true): boolean {
    const [client, server] = isReceiverClient ? [to, from] : [from, to];
    if (!this.world.firewall.admits("postgres", client, server)) return false;
    if (this.dataPartition.has(from) !== this.dataPartition.has(to)) return false;
    if (remoteIds.includes(from) || remoteIds.includes(to)) return !this.swaps.remote.isCutOff;
    return !this.knobs.sharedNetwork || this.world.network.linked(from, to);
  }

  crashHost(id: NodeId): void {
    const server = this.servers[id];
    if (server?.machine.running) crash(this.world, server.machine, "machine");
    else server?.crashHost();
  }

  /** May crash an agent whose proposal has been sent but is not on its own disk yet. */
  proposed(machine: SimulatedNode): void {
    if (!this.chance(this.knobs.proposerCrashChance) || !this.world.injects("proposerCrash", machine.id)) return;
    this.marks.proposerCrash++;
    this.processes[machine.id]?.later(0, "crash", () => crash(this.world, machine, "agent"));
  }

  agentCrashed(id: NodeId): void {
    const { world, knobs } = this;
    if (this.servers[id]?.phase !== "primary" || !this.chance(knobs.machineFollowsChance)) return;
    world.after(this.delay(knobs.machineFollowsMeanMs), "crash", () => {
      if (world.faultsPaused || !world.injects("machineFollows", id)) return;
      this.marks.machineFollowed++;
      this.crashHost(id);
    });
  }

  /** May crash the agent, the postmaster or the machine before the named step. */
  crashInStep(machine: SimulatedNode, name: string): void {
    const { fatalStep, fatalStepChance, stepCrashChance } = this.knobs;
    if (!this.chance(name === fatalStep ? fatalStepChance : stepCrashChance)) return;
    const victim = this.random.pick(["agent", "agent", "postmaster", "machine"] as const);
    if (!this.world.injects("stepCrash", machine.id)) return;
    this.marks[`${victim}CrashInStep`]++;
    if (victim === "postmaster") this.servers[machine.id]?.killPostmaster();
    else crash(this.world, machine, victim);
  }

  /** Advances `truth` if this is the first node to apply the entry. */
  apply(entry: Entry): void {
    if (entry.index <= this.applied) return;
    this.applied = entry.index;
    if (entry.type === "config") {
      checkVoters(this, this.voters, entry.config);
      this.voters = entry.config.voters;
    }
    if (entry.type !== "data") return;
    const { marks, world, truth: before } = this;
    const command = decodeCommand(entry.data);
    const { state, outcome } = applyCommand(before, command, entry);
    this.truth = state;
    if (!outcome.ok) return;
    world.note(`entry ${entry.index} is committed: ${command.type} ${"text" in command ? command.text : ""}`);
    this.checker.committed(command, before, state);
    this.retention.committed(command, before, state);
    world.marks.count(`command:${command.type}`);
    if (command.type === "begin") {
      world.marks.count(`failover:${command.reason}`);
      if (before.phase.kind === "promoted" || before.phase.kind === "granted") marks.lostBeforeOpening++;
      if (before.durability.target !== null) marks.setChangeInterrupted++;
    }
    if (command.type === "beginSetChange") this.disks.setChangeBegan(currentHolder(before));
    if (command.type === "settleSetChange" && state.durability.acks > 0) this.#hadSyncStandbys = true;
    if (command.type === "addMember" && state.nextNodeId > before.nextNodeId)
      world.after(0, "new machine", () => world.addMachine());
    // A machine is identified by its Raft ID, so one that is removed before it has joined must not register again.
    for (const { id } of before.members.filter((member) => memberById(state, member.id) === undefined)) {
      const host = this.servers[id];
      if (host === undefined || host.meta?.raftId) continue;
      world.after(0, "switch off", () => {
        host.retire();
        if (host.machine.running) crash(world, host.machine, "agent");
      });
    }
  }
}
