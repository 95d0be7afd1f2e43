/** What selects a stack and its knobs. */
import type { Knobs } from "../engine/knobs.js";
import type { ClusterKnobs } from "../world/conditions/knobs.js";

/**
 * "features" is the agent with sites, a second cluster, slots, a pooler and configuration changes in every schedule.
 * "liveness" is the agent under faults that are not repaired.
 */
export const stacks = ["agent", "features", "liveness", "raft"] as const;
export type Stack = (typeof stacks)[number];

export interface StackOptions {
  readonly seed: number;
  readonly nodes: number;
  /** Default: "raft". */
  readonly stack?: Stack;
  /** Overrides drawn knobs. */
  readonly set?: Partial<Knobs>;
  readonly clusterKnobs?: Partial<ClusterKnobs>;
}
