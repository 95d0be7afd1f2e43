// Which faults a round has: decided by the seed alone. Pure.
import type { Random } from "../../simulation/engine/random.js";
import type { AccidentName } from "./accident-plan.js";

/** These need a block device for each node. */
export const deviceFaults = ["powerFails", "crawlingDisk", "hungDisk"] as const;

/** In the lab only. */
const labFaults = [
  "partition",
  "offline",
  "mute",
  "deaf",
  "bridge",
  "split",
  "flap",
  "siteCut",
  "lossyNetwork",
  "slowNetwork",
  "fullDisk",
  "slowDisk",
  "clockJumps",
  ...deviceFaults,
] as const;

const labAccidents: readonly AccidentName[] = ["tlsOnly", "wanLatency", "storageStall"];

export const faultNames = [
  "hostDies",
  "siteDies",
  "hostFreezes",
  "serverDies",
  "serverFreezes",
  "agentDies",
  "agentFreezes",
  "streamFreezes",
  "switchover",
  "rollingRestart",
  "failoverPaused",
  "modeChanges",
  "memberLeaves",
  "diskWiped",
  "walLost",
  "witnessDies",
  ...labFaults,
] as const;
export type FaultName = (typeof faultNames)[number];

/**
 * One of each group a round: three nodes promise to survive the loss of one, and no member leaves during an operation. The
 * others concern the whole cluster.
 */
const alone: ReadonlyArray<readonly FaultName[]> = [
  ["diskWiped", "memberLeaves", "rollingRestart"],
  ["failoverPaused"],
  ["witnessDies"],
  // The mode is changed in every node's files. A power failure takes those away, and a sick disk would block this program.
  ...deviceFaults.map((fault) => ["modeChanges", fault] as const),
];

/**
 * These have their round to themselves. A node cannot be hit by a second fault while its site is switched off, and the
 * guarantee does not cover a bad disk together with the failure of the node that has the other copy.
 */
export const wholeRound: readonly FaultName[] = ["siteDies", "walLost"];

/** So do these with two data nodes. The primary commits alone while its standby is away, and then has the only copy. */
const wholeRoundOfTwo: readonly FaultName[] = [...wholeRound, "diskWiped"];

/** About half of the faults outlast the lease and the failover delay, and the others only make clients wait. */
const longestFaultMs = 12_000;

export interface Plan {
  readonly fault: FaultName;
  readonly node: string;
  /** After the first fault of the round. */
  readonly startsAfterMs: number;
  readonly lastsMs: number;
  /** For what the fault itself draws. */
  readonly seed: number;
}

export interface Round {
  readonly nodes: readonly string[];
  readonly primary: string;
  readonly count: number;
  readonly faults: readonly FaultName[];
  /** Whose disks can be full. */
  readonly smallDisks: ReadonlySet<string>;
}

export type Family = "failures" | "accidents" | "outages" | "streams";

/** Accidents, failures and outages take turns. Stream faults take every second round. @param round counts from 0 */
export function familyOf(round: number, selected: Readonly<Partial<Record<Family, boolean>>>): Family | null {
  const others = (["accidents", "failures", "outages"] as const).filter((family) => selected[family]);
  if (selected.streams && (others.length === 0 || round % 2 === 0)) return "streams";
  return others[(selected.streams ? (round - 1) / 2 : round) % others.length] ?? null;
}

export function needsLab(fault: FaultName | AccidentName): boolean {
  return [...labFaults, ...labAccidents].some((name) => name === fault);
}

/** Faults of different nodes that overlap; the primary is among them more often than by chance. */
export function planRound(random: Random, { nodes, primary, count, faults, smallDisks }: Round): Plan[] {
  const left = nodes.filter((name) => name !== primary);
  const chosen = random.chance(0.7) ? [primary] : [];
  while (chosen.length < Math.min(count, nodes.length)) {
    const name = left.length > 0 ? (left.splice(random.integer(0, left.length - 1), 1)[0] as string) : primary;
    chosen.push(name);
  }
  const plans: Plan[] = [];
  for (const node of chosen) {
    const taken = alone.filter((group) => plans.some(({ fault }) => group.includes(fault))).flat();
    const possible = faults.filter(
      (fault) =>
        !taken.includes(fault) &&
        !(fault === "fullDisk" && !smallDisks.has(node)) &&
        // Refused: it would have to be switched over first.
        !(fault === "memberLeaves" && node === primary),
    );
    if (possible.length === 0) continue;
    plans.push({
      fault: random.pick(possible),
      node,
      startsAfterMs: plans.length === 0 ? 0 : Math.floor(random.between(0, 2000)),
      lastsMs: Math.floor(random.between(0, longestFaultMs)),
      seed: random.integer(0, 4294967295),
    });
  }
  const only = plans.find(({ fault }) => (nodes.length === 2 ? wholeRoundOfTwo : wholeRound).includes(fault));
  return only === undefined ? plans : [{ ...only, startsAfterMs: 0 }];
}

export function describePlan(plans: readonly Plan[]): string {
  return plans
    .map(({ fault, node, startsAfterMs, lastsMs }) => `${fault} ${node} at ${startsAfterMs} ms for ${lastsMs} ms`)
    .join(", ");
}
