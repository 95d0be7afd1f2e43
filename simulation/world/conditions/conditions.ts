/** What all models of a cluster share: the knobs, the committed state, delays, and whether a fault may happen now. */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { NodeId } from "../../../src/raft/types.js";
import type { Random } from "../../engine/random.js";
import type { World } from "../machines/world.js";
import { initialState } from "./initial-state.js";
import type { ClusterKnobs } from "./knobs.js";
import { type ClusterMarks, clusterMarks } from "./marks.js";

export class Conditions {
  readonly marks: ClusterMarks;
  readonly random: Random;
  /** The newest state that any node has applied, computed independently of the agents. */
  truth: ControlState;
  /** The voters of the newest committed Raft configuration. */
  voters: readonly NodeId[];
  /** The nodes on one side of a partition of the replication network. */
  dataPartition = new Set<NodeId>();
  /** What the operator has agreed to at any time, by a command or a setting. */
  readonly consents = new Set<"data loss" | "asynchronous mode">();
  protected hadSyncStandbys = false;

  constructor(
    readonly world: World,
    readonly knobs: ClusterKnobs,
  ) {
    this.random = world.eventRandom;
    this.marks = Object.assign(world.marks, clusterMarks());
    this.truth = initialState(world.knobs.initialVoters, world.knobs.leaseMs, knobs);
    this.voters = Array.from({ length: world.knobs.initialVoters }, (_, index) => index + 1);
  }

  /** True once the faults of this layer may begin. */
  get isWarm(): boolean {
    return this.hadSyncStandbys || this.world.nowMs >= this.knobs.warmUpMs;
  }

  /** An exponentially distributed delay, which is short while no faults are injected. */
  delay(meanMs: number): number {
    return this.random.exponential(this.world.faultsPaused ? Math.min(meanMs, 5) : meanMs);
  }

  /** Decides whether a fault happens now. In a scenario, only the script causes faults. */
  chance(probability: number): boolean {
    if (this.world.isScripted) return false;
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
}
