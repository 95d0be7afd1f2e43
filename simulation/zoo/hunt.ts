/** Runs schedules of a mutant until a checker kills it. */
import { type Faults, sound } from "../engine/faults.js";
import { type ScheduleOptions, type ScheduleResult, simulate } from "../engine/world.js";
import type { Stack } from "../runner/stacks.js";
import type { Mutant } from "./mutant.js";
import { importPatched } from "./patched-tree.js";

type Edited = Pick<ScheduleOptions, "set" | "injector" | "trace"> & Pick<Faults, "clusterKnobs">;

/** A mutant, ready to run. */
export interface Prey {
  readonly stack: Stack;
  readonly knobs: Mutant["knobs"];
  run(seed: number, nodes: number, edited?: Edited): Promise<ScheduleResult>;
}

export interface Kill {
  /** Schedules until it was killed, this one included. */
  readonly schedules: number;
  readonly seed: number;
  readonly nodes: number;
  /** The invariant that it broke. */
  readonly code: string;
}

/** Cluster sizes of a hunt, in turn. */
const sizes: { readonly [Name in Stack]: readonly number[] } = {
  raft: [3, 5],
  whole: [3, 5, 3, 4],
  mixed: [3, 5],
  agent: [3],
};

/** Builds the mutant: the simulator and the product as they are, but for its bug. */
export async function breed(mutant: Mutant): Promise<Prey> {
  const { simulate, sound } = await importPatched<typeof import("../engine/world.js")>(
    "simulation/engine/world.js",
    mutant.patches,
  );
  const faults: Faults = { ...sound, ...mutant.faults };
  const stack = mutant.stack ?? "raft";
  return {
    stack,
    knobs: mutant.knobs,
    run: (seed, nodes, { clusterKnobs = mutant.knobs, ...edited } = {}) => {
      const given = clusterKnobs === undefined ? faults : { ...faults, clusterKnobs };
      return simulate({ seed, nodes, stack, faults: given, ...edited });
    },
  };
}

/** Schedules of several sizes in turn, from `seed` on, at most `limit`; null: it survived. */
export async function hunt(prey: Prey, seed: number, limit: number): Promise<Kill | null> {
  for (let i = 0; i < limit; i++) {
    const of = sizes[prey.stack];
    const at = { seed: (seed + i) >>> 0, nodes: of[i % of.length] as number };
    const { violation } = await prey.run(at.seed, at.nodes);
    if (violation === null || (await failsAnyway(at.seed, at.nodes, prey))) continue;
    return { ...at, schedules: i + 1, code: codeOf(violation) };
  }
  return null;
}

/** A schedule that the product itself does not survive says nothing about the mutant. */
async function failsAnyway(seed: number, nodes: number, { stack, knobs = {} }: Prey): Promise<boolean> {
  return (await simulate({ seed, nodes, stack, faults: { ...sound, clusterKnobs: knobs } })).violation !== null;
}

/** An assertion in the product's own code that fails is a kill like any other; it is named so. */
export function codeOf(violation: { readonly code: string; readonly message: string }): string {
  if (violation.code !== "threw") return violation.code;
  return violation.message.startsWith("RaftInvariantError") ? "invariant in the core" : "exception";
}
