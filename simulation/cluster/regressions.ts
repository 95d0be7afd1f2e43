/**
 * Flaws that earlier texts of the failover protocol had. Each is a rule that was wrong, brought back by a mutant of the
 * zoo (simulation/zoo/failover.ts), with the invariant that it breaks and the place where the hunt for a schedule begins.
 * The same schedule is clean without the mutant.
 */
import { sound } from "../engine/faults.js";
import { runSchedule, type ScheduleResult } from "../engine/world.js";
import { breed, type Prey } from "../zoo/hunt.js";
import { mutants } from "../zoo/index.js";
import type { ClusterKnobs } from "./knobs.js";
import { foreverMs } from "./profiles.js";

export interface Regression {
  readonly name: string;
  /** What happens, in words. */
  readonly text: string;
  /** Of the zoo. */
  readonly mutant: string;
  /** Any of them shows it. */
  readonly codes: readonly string[];
  readonly nodes: number;
  readonly seed: number;
  /** Schedules from `seed` on, at most. */
  readonly limit: number;
  /** What the schedule is about; the rest is drawn. */
  readonly knobs?: Partial<ClusterKnobs>;
}

const never = Number.POSITIVE_INFINITY;
const quorum = { quorum: true, changesMode: false, membershipEveryMs: never, totalRestartEveryMs: never } as const;
/** The promise is in force, and the machine of the primary dies again and again. */
const promised = {
  ...quorum,
  witnesses: 0,
  warmUpMs: 6000,
  faultsMs: 30_000,
  primaryFaultEveryMs: 2500,
  machineFaultShare: 0.7,
} as const;

export const regressions: readonly Regression[] = [
  {
    name: "X1",
    text: "A new leader takes the promoted node for the present holder and lets it renew beside the old lease.",
    mutant: "grant-to-promoted",
    codes: ["two-leases", "two-writable", "stale-read"],
    nodes: 5,
    seed: 200_388,
    limit: 1500,
  },
  {
    name: "X2",
    text: "Nobody follows before the opening, and the opening waits for a marker that only followers can acknowledge.",
    mutant: "waits-for-opened",
    codes: ["not-lively"],
    nodes: 3,
    seed: 17,
    limit: 200,
    knobs: { ...quorum, witnesses: 0, primaryFaultEveryMs: 2000, serverRestartMeanMs: 3000 },
  },
  {
    name: "X3",
    text: "All but the last primary are in a rejoin; it comes back with everything, but alone it is not sufficient.",
    mutant: "no-holder-rule",
    codes: ["not-lively"],
    nodes: 3,
    seed: 144,
    limit: 300,
    knobs: { ...quorum, witnesses: 0, primaryFaultEveryMs: 2000, serverRestartMeanMs: 500, copyMeanMs: 4000 },
  },
  {
    name: "X3, loss",
    text: "A node in rejoin counts as a position; it has destroyed a write that only it and the dead primary had.",
    mutant: "rejoining-counts",
    codes: ["lost-write", "lost-read"],
    nodes: 3,
    seed: 278,
    limit: 300,
    knobs: { ...promised, serverRestartMeanMs: 500, copyMeanMs: 4000 },
  },
  {
    name: "X4",
    text: "A node that is to leave the set is promoted, the change goes on without it, and elections ask too few.",
    mutant: "set-without-primary",
    codes: ["lost-write", "lost-read"],
    nodes: 4,
    seed: 117,
    limit: 300,
    knobs: { ...promised, tagEveryMs: 500, nofailoverShare: 0, reloadMeanMs: 300 },
  },
  {
    name: "X5",
    text: "The word is open before the marker: what clients write there still ranks under the old token.",
    mutant: "opens-before-marker",
    codes: ["lost-write", "lost-read"],
    nodes: 4,
    seed: 61,
    limit: 300,
  },
  {
    name: "X6",
    text: "A standby can not read the marker: nobody ever counts as following, and no rejoin as complete.",
    mutant: "marker-unreadable",
    codes: ["not-lively"],
    nodes: 3,
    seed: 2,
    limit: 100,
    knobs: { ...quorum, witnesses: 0 },
  },
  {
    name: "X6, copies",
    text: "A node copied after the marker ranks below an old one that lacks what was acknowledged since.",
    mutant: "marker-not-in-copies",
    codes: ["lost-write", "lost-read"],
    nodes: 4,
    seed: 61,
    limit: 300,
    knobs: { ...promised, copyMeanMs: 200 },
  },
  {
    name: "X7",
    text: "A pledge leaves primary_conninfo on disk, and a start of the server streams from the old primary again.",
    mutant: "conninfo-kept",
    codes: ["wrong-follow", "corrupt", "lost-write", "lost-read"],
    nodes: 3,
    seed: 448,
    limit: 600,
  },
  {
    name: "X8",
    text: "The only other node with a write is tagged nofailover; it is counted, and passed over.",
    mutant: "nofailover-skipped",
    codes: ["lost-write", "lost-read"],
    nodes: 3,
    seed: 14,
    limit: 300,
    knobs: {
      ...quorum,
      witnesses: 0,
      warmUpMs: 6000,
      primaryFaultEveryMs: 3000,
      machineFaultShare: 0.7,
      tagEveryMs: 700,
      nofailoverShare: 1,
    },
  },
  {
    name: "X9",
    text: "Two promotions took the same timeline number; a node with the WAL of one is told to follow the other.",
    mutant: "judges-by-timeline",
    codes: ["wrong-follow", "corrupt"],
    nodes: 3,
    seed: 34,
    limit: 300,
  },
  {
    name: "X10",
    text: "A promoted server hangs before its opening and renews its lease: without a limit that lasts for ever.",
    mutant: "no-open-timeout",
    codes: ["not-lively"],
    nodes: 3,
    seed: 22,
    limit: 100,
    knobs: {
      ...quorum,
      witnesses: 0,
      primaryFaultEveryMs: 2000,
      hangingPromoteChance: 0.5,
      promoteHangMs: foreverMs,
    },
  },
];

export interface Reproduced {
  readonly seed: number;
  readonly flawed: ScheduleResult;
  readonly sound: ScheduleResult;
}

/** The first schedule that breaks with the mutant and is clean without it; null: none within the limit. */
export async function reproduce(regression: Regression): Promise<Reproduced | null> {
  const { codes, seed: first, limit } = regression;
  const prey = await breed(mutantOf(regression));
  for (let seed = first; seed < first + limit; seed++) {
    const flawed = await runFlawed(prey, regression, seed);
    if (flawed.violation === null || !codes.includes(flawed.violation.code)) continue;
    const clean = runSound(regression, seed);
    if (clean.violation === null) return { seed, flawed, sound: clean };
  }
  return null;
}

function mutantOf({ name, mutant: wanted }: Regression): (typeof mutants)[number] {
  const mutant = mutants.find((one) => one.name === wanted);
  if (mutant === undefined) throw new Error(`${name}: the zoo has no mutant ${wanted}`);
  return mutant;
}

async function runFlawed(prey: Prey, { nodes, knobs }: Regression, seed: number): Promise<ScheduleResult> {
  return prey.run(seed, nodes, knobs === undefined ? {} : { clusterKnobs: knobs });
}

function runSound({ nodes, knobs }: Regression, seed: number): ScheduleResult {
  return runSchedule({
    seed,
    nodes,
    stack: "whole",
    faults: knobs === undefined ? sound : { ...sound, clusterKnobs: knobs },
  });
}
