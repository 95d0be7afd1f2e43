/** Ends the schedule once the cluster has recovered. Deadlines count from the last effect of a fault. */
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import { leaveJointByHand } from "../../faults/raft/operations.js";
import { haltedMembers, replaceHalted } from "../../faults/raft/replacement.js";
import { start } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import type { World } from "../../world/machines/world.js";

const electionTimeoutsToElect = 10;
const electionTimeoutsToServe = 30;
/** A round trip and a write without faults. */
const healedRoundTripMs = 2.5;
const largestEntryBytes = 64;
const probesPerElectionTimeout = 4;

export class Liveness {
  readonly #world: World;
  #leaderByMs = 0;
  #recoveredByMs = 0;
  #led = false;
  /** A voter that the faults leave deaf; 0: none. */
  #deaf = 0;
  #readsAtHeal = 0;
  /** The first write that was acknowledged after the faults; 0: none yet. */
  #wroteAt = 0;

  constructor(world: World) {
    this.#world = world;
  }

  heal(): void {
    const world = this.#world;
    world.healed = true;
    this.#deaf = this.#whoStaysDeaf();
    world.network.heal(this.#deaf);
    world.firewall.clear();
    for (const node of world.nodes) if (node !== undefined && node.core === null) start(world, node);
    const fromMs = Math.max(world.nowMs, world.latestEffectMs);
    const { electionTimeoutMs, clockRateBound } = world.knobs;
    // Local timeouts run slower on a slow clock.
    const timeoutMs = (world.layer.runner?.electionTimeoutMs ?? electionTimeoutMs) * (1 + 2 * clockRateBound);
    const backlogMs = this.#backlogMs();
    this.#leaderByMs = fromMs + backlogMs + electionTimeoutsToElect * timeoutMs;
    this.#recoveredByMs =
      fromMs + backlogMs + Math.max(electionTimeoutsToServe * timeoutMs, world.layer.runner?.recoveryLimitMs ?? 0);
    this.#readsAtHeal = world.marks.readServed;
    world.layer.runner?.heal();
    this.#probeAgain();
  }

  /** The time that followers need to catch up. With small appends it can exceed an election. */
  #backlogMs(): number {
    const { nodes, knobs } = this.#world;
    let firstMissing = Number.POSITIVE_INFINITY;
    let last = 0;
    for (const node of nodes) {
      if (node === undefined || node.halted) continue;
      firstMissing = Math.min(firstMissing, node.disk.hardState.commit);
      last = Math.max(last, node.disk.lastIndex);
    }
    const entriesPerAppend = Math.max(1, Math.floor(knobs.maxBytesPerAppend / largestEntryBytes));
    const appends = Math.max(0, last - firstMissing) / entriesPerAppend;
    return (appends * healedRoundTripMs) / knobs.maxInflightAppends;
  }

  /** Often picks the leader, which the others must then replace although they still receive its messages. */
  #whoStaysDeaf(): NodeId {
    const { knobs, layer, nodes, operationsRandom: random } = this.#world;
    const changes = Number.isFinite(Math.min(knobs.membershipEveryMs, knobs.jointSplitEveryMs));
    const fixedMembers = !changes && !layer.runner;
    if (!knobs.deafAfterFaults || !fixedMembers || knobs.initialVoters < 3) return 0;
    // A deaf voter and a lost one could be a majority.
    if (nodes.some((node) => node !== undefined && (node.halted || node.rolledBack !== null))) return 0;
    this.#world.marks.deafAfterFaults++;
    const leader = this.#world.leader();
    return leader !== null && random.chance(0.5) ? leader.id : random.integer(1, knobs.initialVoters);
  }

  acknowledged(index: number): void {
    if (this.#world.healed && this.#wroteAt === 0) this.#wroteAt = index;
  }

  /** Returns true if the cluster has recovered. @throws Violation at the deadline */
  probe(): boolean {
    const world = this.#world;
    const missing = this.#missing();
    if (missing === null) return true;
    if (!this.#led && world.nowMs >= this.#leaderByMs) {
      const withinMs = `${electionTimeoutsToElect} election timeouts after the faults`;
      throw new Violation("no-leader", `no leader that commits within ${withinMs}`);
    }
    if (world.nowMs >= this.#recoveredByMs) throw new Violation(...missing);
    leaveJointByHand(world);
    replaceHalted(world);
    const leader = world.leader();
    if (leader?.status?.termCommitted === true) world.layer.serve(leader);
    this.#probeAgain();
    return false;
  }

  #probeAgain(): void {
    const world = this.#world;
    const afterMs = world.knobs.electionTimeoutMs / probesPerElectionTimeout;
    world.after(afterMs, "probe", () => {
      world.isOver = this.probe();
    });
  }

  /** Returns the unmet condition. Creating a Violation would cost a stack trace per probe. */
  #missing(): readonly [code: string, text: string] | null {
    const world = this.#world;
    const status = world.leader()?.status ?? null;
    if (status?.termCommitted !== true) return ["no-leader", "no leader after the faults"];
    this.#led = true;
    if (this.#wroteAt === 0) return ["no-write", "no proposal was acknowledged after the faults"];
    if (world.marks.readServed === this.#readsAtHeal) return ["no-read", "no read was served after the faults"];
    const { voters, votersOutgoing, learners } = status.config;
    if (votersOutgoing.length > 0) return ["joint-for-ever", "the configuration is still joint"];
    if (!voters.includes(status.id)) return ["leader-removed", `node ${status.id} leads without a vote`];
    const halted = haltedMembers(world, [...voters, ...learners]);
    if (halted.length > 0 && !world.layer.runner)
      return ["not-replaced", `members ${halted.join(", ")} halted and are members still`];
    for (const id of [...voters, ...learners]) {
      if (id === this.#deaf) continue;
      const behind = this.#behind(world.nodes[id]);
      if (behind !== null) return ["member-behind", behind];
    }
    const missing = world.layer.runner?.whyNotRecovered() ?? null;
    return missing === null ? null : ["not-recovered", missing];
  }

  #behind(node: SimulatedNode | undefined): string | null {
    if (node === undefined || node.halted || (node.core !== null && node.applied >= this.#wroteAt)) return null;
    return `member ${node.id} has applied ${node.applied}, a write after the faults is at ${this.#wroteAt}`;
  }
}
