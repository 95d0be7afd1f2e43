/** Which layer runs on top of Raft in a schedule. */
import { AgentLayer } from "../agent/layer.js";
import { diskChances } from "../cluster/disk-knobs.js";
import { ClusterLayer } from "../cluster/layer.js";
import { calmedForProfile } from "../cluster/profiles.js";
import type { Knobs } from "../engine/knobs.js";
import type { Layer } from "../engine/layer.js";
import { Random } from "../engine/random.js";
import type { World } from "../engine/world.js";
import { LeaseLayer } from "../lease-layer.js";

/**
 * What can be asked for: "raft" is the lease and a register on the product's own grantor, with changes of membership and
 * lost disks; "whole" the failover protocol with servers; "mixed" is either of them, as the seed decides; "agent" is
 * "whole" with the real agent in place of the modelled one.
 */
export const stacks = ["raft", "whole", "mixed", "agent"] as const;
export type Stack = (typeof stacks)[number];

/** Of "mixed": schedules of the whole stack have about twice as many events. */
const wholeShare = 0.4;

export function createLayer(stack: Stack, host: World): Layer {
  if (stack === "agent") return new AgentLayer(host);
  return isWhole(stack, host.seed) ? new ClusterLayer(host) : new LeaseLayer(host);
}

/** Knobs of the world that what runs on top of it wants otherwise in this schedule. */
export function worldKnobsOf(stack: Stack, seed: number, drawn: Knobs): Partial<Knobs> {
  if (stack === "agent") return { ...worldKnobsOf("whole", seed, drawn), duplicateChance: 0 };
  return isWhole(stack, seed) ? { ...calmedForProfile(seed, drawn), ...diskChances(seed) } : {};
}

function isWhole(stack: Stack, seed: number): boolean {
  return stack === "mixed" ? new Random(seed, 8).chance(wholeShare) : stack === "whole";
}
