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

/** Adds the knobs or the scenario that make the mutant's bug likely to show. */
export function runMutant(mutant: Mutant, options: ScheduleOptions): Promise<ScheduleResult> {
  // Waiting out this limit is most of the cost of a liveness bug.
  const clusterKnobs = { recoveryLimitMs: 60_000, ...mutant.knobs };
  const set = { ...mutant.set, ...options.set };
  return withPatches(mutant.patches, ({ simulate, scenarios }) => {
    // A script that calls the product must call the patched copy.
    const scenario = scenarios.find(({ name }) => name === mutant.scenario?.name) ?? mutant.scenario;
    return simulate({ ...options, stack: mutant.stack, clusterKnobs, set, ...(scenario && { scenario }) });
  });
}

export function clusterSizeFor({ stack, set }: Mutant, seed: number): number {
  return set?.nodes ?? (stack === "raft" && seed % 2 === 0 ? 5 : 3);
}

/**
 * Finds a schedule that fails with the mutant. Returns null after `limit` schedules.
 * @throws if that schedule also fails on the unmodified code
 */
export async function hunt(mutant: Mutant, firstSeed: number, limit: number): Promise<Kill | null> {
  for (let seed = firstSeed; seed < firstSeed + limit; seed++) {
    const schedule = { seed, nodes: clusterSizeFor(mutant, seed) };
    const { violation } = await runMutant(mutant, schedule);
    if (violation === null) continue;
    const original = (await runMutant({ ...mutant, patches: [] }, schedule)).violation;
    if (original === null) return { ...schedule, code: violation.code, schedules: seed - firstSeed + 1 };
    const command = `npm run zoo -- --only ${mutant.name} --seed ${seed} --replay --unmodified`;
    throw new Error(`the unmodified code fails too: ${original.code}: ${original.message}\nreplay: ${command}`);
  }
  return null;
}
