/** Runs schedules against a mutant until a check fails. */
import type { ScheduleOptions, ScheduleResult } from "../schedule/schedule.js";
import type { Mutant } from "./mutant.js";
import { withPatches } from "./patched-tree.js";

export interface Kill {
  readonly seed: number;
  readonly nodes: number;
  /** The violated invariant. */
  readonly code: string;
  /** The number of schedules that the search took. */
  readonly schedules: number;
}

/** Adds the knobs that make the mutant's bug likely to show. */
export function scheduleFor(mutant: Mutant, options: ScheduleOptions): ScheduleOptions {
  const { stack = "raft", knobs, scenario } = mutant;
  // Waiting out this limit is most of the cost of a liveness bug.
  const clusterKnobs = { recoveryLimitMs: 60_000, ...knobs };
  const set = { ...mutant.set, ...options.set };
  return { ...options, stack, clusterKnobs, set, ...(scenario && { scenario }) };
}

export function runMutant(mutant: Mutant, options: ScheduleOptions): Promise<ScheduleResult> {
  return withPatches(mutant.patches, ({ simulate }) => simulate(scheduleFor(mutant, options)));
}

export async function isKilledBy(mutant: Mutant, { seed, nodes, code }: Kill): Promise<boolean> {
  return (await runMutant(mutant, { seed, nodes })).violation?.code === code;
}

/** Finds a schedule that fails with the mutant and passes without it. Returns null after `limit` schedules. */
export async function hunt(mutant: Mutant, firstSeed: number, limit: number): Promise<Kill | null> {
  for (let seed = firstSeed; seed < firstSeed + limit; seed++) {
    const nodes = mutant.set?.nodes ?? ((mutant.stack ?? "raft") !== "raft" || seed % 2 === 1 ? 3 : 5);
    const { violation } = await runMutant(mutant, { seed, nodes });
    if (violation === null) continue;
    const original = (await runMutant({ ...mutant, patches: [] }, { seed, nodes })).violation;
    if (original === null) return { seed, nodes, code: violation.code, schedules: seed - firstSeed + 1 };
    console.error(`seed ${seed} also fails without the patches of ${mutant.name}: ${original.message}`);
  }
  return null;
}
