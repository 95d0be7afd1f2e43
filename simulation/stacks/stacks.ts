/** Selects what runs on top of Raft: the real agent with modelled servers, or only Raft clients. */

import { drawKnobs, type Knobs } from "../engine/knobs.js";
import type { Layer } from "../world/machines/layer.js";
import type { World } from "../world/machines/world.js";
import { AgentLayer } from "./agent-layer.js";
import { drawAgentSchedule } from "./agent-schedule.js";
import type { StackOptions } from "./options.js";
import { RaftLayer } from "./raft-layer.js";

export function planSchedule(options: StackOptions): { knobs: Knobs; createLayer(world: World): Layer } {
  const drawn = { ...drawKnobs(options.seed, options.nodes, options.set?.leaseMs), ...options.set };
  if ((options.stack ?? "raft") === "raft") return { knobs: drawn, createLayer: (world) => new RaftLayer(world) };
  const { knobs, clusterKnobs } = drawAgentSchedule(options, drawn);
  return { knobs, createLayer: (world) => new AgentLayer(world, clusterKnobs) };
}
