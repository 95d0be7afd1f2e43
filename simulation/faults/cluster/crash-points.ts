/** Crashes at the moments when they are most likely to expose a bug. */

import type { NodeId } from "../../../src/raft/types.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { crash } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";

/** May crash an agent whose proposal has been sent but is not on its own disk yet. */
export function maybeCrashProposer(cluster: Cluster, machine: SimulatedNode): void {
  if (!cluster.chance(cluster.knobs.proposerCrashChance) || !cluster.world.injects("proposerCrash", machine.id)) return;
  cluster.marks.proposerCrash++;
  cluster.processes[machine.id]?.later(0, "crash", () => crash(cluster.world, machine, "agent"));
}

/** May crash a primary's machine soon after its agent. */
export function maybeCrashMachine(cluster: Cluster, id: NodeId): void {
  const { world, knobs } = cluster;
  if (cluster.servers[id]?.phase !== "primary" || !cluster.chance(knobs.machineFollowsChance)) return;
  world.after(cluster.delay(knobs.machineFollowsMeanMs), "crash", () => {
    if (world.faultsPaused || !world.injects("machineFollows", id)) return;
    cluster.marks.machineFollowed++;
    cluster.crashHost(id);
  });
}

/** May crash the agent, the postmaster or the machine before the named step. */
export function maybeCrashInStep(cluster: Cluster, machine: SimulatedNode, name: string): void {
  const { fatalStep, fatalStepChance, stepCrashChance } = cluster.knobs;
  if (!cluster.chance(name === fatalStep ? fatalStepChance : stepCrashChance)) return;
  const victim = cluster.random.pick(["agent", "agent", "postmaster", "machine"] as const);
  if (!cluster.world.injects("stepCrash", machine.id)) return;
  cluster.marks[`${victim}CrashInStep`]++;
  if (victim === "postmaster") cluster.servers[machine.id]?.killPostmaster();
  else crash(cluster.world, machine, victim);
}
