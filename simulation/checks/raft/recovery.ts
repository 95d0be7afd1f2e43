/** The cluster must recover after the faults. Deadlines count from the last effect of a fault. */
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import { haltedMembers } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import type { World } from "../../world/machines/world.js";

const electionTimeoutsToElect = 10;
const electionTimeoutsToServe = 30;
/** A round trip and a write without faults. */
const healedRoundTripMs = 2.5;
const largestEntryBytes = 64;

export class RaftRecovery {
  readonly #world: World;
  readonly #leaderByMs: number;
  readonly #recoveredByMs: number;
  #led = false;
  /** A voter that the faults leave deaf; 0: none. */
  readonly #deaf: NodeId;
  readonly #readsAtHeal: number;

  /** Call when the faults end. */
  constructor(world: World, deaf: NodeId) {
    this.#world = world;
    this.#deaf = deaf;
    const fromMs = Math.max(world.nowMs, world.latestEffectMs);
    const { electionTimeoutMs, clockRateBound } = world.knobs;
    // Local timeouts run slower on a slow clock.
    const timeoutMs = (world.layer.runner?.electionTimeoutMs ?? electionTimeoutMs) * (1 + 2 * clockRateBound);
    const backlogMs = this.#backlogMs();
    this.#leaderByMs = fromMs + backlogMs + electionTimeoutsToElect * timeoutMs;
    this.#recoveredByMs =
      fromMs + backlogMs + Math.max(electionTimeoutsToServe * timeoutMs, world.layer.runner?.recoveryLimitMs ?? 0);
    this.#readsAtHeal = world.marks.readServed;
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

  /** Returns true if the cluster has recovered. @throws Violation at the deadline */
  isComplete(): boolean {
    const world = this.#world;
    const missing = this.#missing();
    if (missing === null) return true;
    if (!this.#led && world.nowMs >= this.#leaderByMs) {
      const withinMs = `${electionTimeoutsToElect} election timeouts after the faults`;
      throw new Violation("no-leader", `no leader that commits within ${withinMs}`);
    }
    if (world.nowMs >= this.#recoveredByMs) throw new Violation(...missing);
    return false;
  }

  /** Returns the unmet condition. Creating a Violation would cost a stack trace per probe. */
  #missing(): readonly [code: string, text: string] | null {
    const world = this.#world;
    const status = world.leader()?.status ?? null;
    if (status?.termCommitted !== true) return ["no-leader", "no leader after the faults"];
    this.#led = true;
    if (world.firstAfterFaults === 0) return ["no-write", "no proposal was acknowledged after the faults"];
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
    const wroteAt = this.#world.firstAfterFaults;
    if (node === undefined || node.halted || (node.raft !== null && node.applied >= wroteAt)) return null;
    return `member ${node.id} has applied ${node.applied}, a write after the faults is at ${wroteAt}`;
  }
}
