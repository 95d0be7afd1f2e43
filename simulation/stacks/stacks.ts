/** Selects what runs on top of Raft: the real agent with modelled servers, or only Raft clients. */

import { drawKnobs, type Knobs } from "../engine/knobs.js";
import { drawAgentSchedule } from "../world/conditions/knobs.js";
import type { Layer } from "../world/machines/layer.js";
import type { ScheduleOptions, World } from "../world/machines/world.js";
import { AgentLayer } from "./agent-layer.js";
import { RaftLayer } from "./raft-layer.js";

/**
 * "features" is the agent with sites, a second cluster, slots, a pooler and configuration changes in every schedule.
 * "liveness" is the agent under faults that are not repaired.
 */
export const stacks = ["agent", "features", "liveness", "raft"] as const;
export type Stack = (typeof stacks)[number];

export function planSchedule(options: ScheduleOptions): { knobs: Knobs; createLayer(world: World): Layer } {
  const drawn = { ...drawKnobs(options.seed, options.nodes, options.set?.leaseMs), ...options.set };
  if ((options.stack ?? "raft") === "raft") return { knobs: drawn, createLayer: (world) => new RaftLayer(world) };
  const { knobs, clusterKnobs } = drawAgentSchedule(options, drawn);
  return { knobs, createLayer: (world) => new AgentLayer(world, clusterKnobs) };
}
