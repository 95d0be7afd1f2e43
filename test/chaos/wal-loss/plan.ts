// Chooses from the seed alone how one node's disk loses WAL, and what else goes wrong meanwhile. Pure.
import type { Random } from "../../../simulation/engine/random.js";

/** The first three take the end of the WAL. "holed" zeroes the newest segment up to its last page, which stays valid. */
export const damageKinds = ["removed", "cut", "zeroed", "holed"] as const;
export type DamageKind = (typeof damageKinds)[number];

export type Crash = "postmasterDies" | "hostDies" | "powerFails" | "allLosePower";

export interface WalLossScene {
  /** The data nodes. */
  readonly nodes: readonly string[];
  readonly primary: string;
  readonly victim: string;
  /** Whether the nodes have disks that can lose power. */
  readonly canLosePower: boolean;
  readonly isAsync: boolean;
}

export interface WalLossPlan {
  readonly victim: string;
  readonly damage: DamageKind;
  /** Whether the last checkpoint is in the damaged part. */
  readonly losesCheckpoint: boolean;
  /** Whether the victim has written pages that depend on the damaged part. Such pages can also reveal the damage. */
  readonly writesPages: boolean;
  /** The standbys that receive nothing of the damaged part. If that is all of them, no commit in it is acknowledged. */
  readonly lagging: readonly string[];
  /** The nodes with a sound disk that may have commits which the lagging standbys lack. */
  readonly holders: readonly string[];
  /** How long the damaged part grows. */
  readonly growsMs: number;
  /** The streams reconnect after the damage, and the crash follows this much later. Null: the crash follows at once. */
  readonly reconnectsMs: number | null;
  readonly crash: Crash;
  readonly offMs: number;
  /** The nodes whose startup process is paused after the crash. Their agents keep running. */
  readonly slow: readonly string[];
  readonly slowMs: number;
}

export function planWalLoss(random: Random, scene: WalLossScene): WalLossPlan {
  const { nodes, primary, victim } = scene;
  const hitsPrimary = victim === primary;
  // An asynchronous primary's disk has the only copy of its last commits, and the only record of how far the standbys lag.
  // If a power failure or a re-clone takes the standbys' knowledge too, only an operator can decide.
  const sparesStandbys = hitsPrimary && scene.isAsync;
  const crash = planCrash(random, scene.canLosePower, sparesStandbys ? 0 : hitsPrimary ? 0.3 : 0.65);
  const standbys = nodes.filter((name) => name !== primary && name !== victim);
  const isUnsent = hitsPrimary && random.chance(0.4);
  // A minority lags, so that commits go on with as few copies as possible.
  const lagging = isUnsent ? standbys : pickSome(random, standbys, Math.floor((nodes.length - 1) / 2));
  const holders = nodes.filter((name) => name !== victim && (isUnsent || !lagging.includes(name)));
  const isOutage = crash === "allLosePower";
  const isSlow = random.chance(isOutage ? (hitsPrimary ? 0.25 : 0.7) : 0.1);
  const slow = random.chance(isOutage ? 0.85 : 0.5) ? holders.filter((name) => isOutage || name !== primary) : [];
  return {
    victim,
    damage: random.pick(damageKinds),
    losesCheckpoint: random.chance(0.2),
    lagging,
    holders,
    growsMs: random.integer(100, 800),
    reconnectsMs: random.chance(0.35) && !sparesStandbys ? random.integer(300, 1500) : null,
    crash,
    offMs: random.chance(0.6) ? random.integer(0, 500) : random.integer(500, 9000),
    slow: isSlow ? (slow.length > 0 ? slow : [victim]) : [],
    slowMs: random.integer(22_000, 28_000),
    writesPages: random.chance(hitsPrimary ? 0.75 : 0.3),
  };
}

function planCrash(random: Random, canLosePower: boolean, outageChance: number): Crash {
  if (!canLosePower) return random.pick(["postmasterDies", "hostDies"] as const);
  if (random.chance(outageChance)) return "allLosePower";
  return random.pick(["postmasterDies", "hostDies", "powerFails"] as const);
}

function pickSome(random: Random, names: readonly string[], count: number): string[] {
  const left = [...names];
  while (left.length > count) left.splice(random.integer(0, left.length - 1), 1);
  return left;
}

export function describeWalLoss(plan: WalLossPlan): string {
  const { victim, damage, lagging, reconnectsMs, crash, offMs, slow, slowMs } = plan;
  return [
    `the WAL of ${victim} is ${damage}${plan.losesCheckpoint ? " with its checkpoint" : ""}`,
    ...(plan.writesPages ? ["its pages are ahead"] : []),
    ...(lagging.length > 0 ? [`${lagging.join(" and ")} behind`] : []),
    ...(reconnectsMs === null ? [] : [`the streams reconnect for ${reconnectsMs} ms`]),
    crash === "postmasterDies" ? crash : `${crash} for ${offMs} ms`,
    ...(slow.length > 0 ? [`recovery on ${slow.join(" and ")} pauses for ${slowMs} ms`] : []),
  ].join(", ");
}
