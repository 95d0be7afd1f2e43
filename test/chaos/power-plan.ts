// Chooses the power failures of a round from the seed alone. Pure.
import type { Random } from "../../simulation/engine/random.js";

export const outageNames = ["primaryLosesPower", "twoLosePower", "allLosePower"] as const;
export type OutageName = (typeof outageNames)[number];

export interface OutagePlan {
  readonly outage: OutageName;
  readonly startsAfterMs: number;
  /** They lose power at the same moment, and return one by one. */
  readonly victims: ReadonlyArray<{
    readonly node: string;
    readonly offMs: number;
    /** The node fails once more this long after its return, during its recovery or rejoin, or just after it. */
    readonly againAfterMs: number | null;
  }>;
}

/** Prefers the outages used least, so that a short run covers as many as possible. */
export function planOutage(
  random: Random,
  allowed: readonly OutageName[],
  { nodes, primary }: { readonly nodes: readonly string[]; readonly primary: string },
  used: Readonly<Partial<Record<OutageName, number>>>,
): OutagePlan {
  const least = Math.min(...allowed.map((name) => used[name] ?? 0));
  const outage = random.pick(allowed.filter((name) => (used[name] ?? 0) === least));
  const first = random.chance(0.7) ? primary : random.pick(nodes);
  const second = random.pick(nodes.filter((name) => name !== first));
  const hit = { primaryLosesPower: [primary], twoLosePower: [first, second], allLosePower: nodes }[outage];
  return {
    outage,
    startsAfterMs: random.integer(500, 4000),
    victims: hit.map((node) => ({
      node,
      offMs: random.integer(0, 5000),
      againAfterMs: random.chance(0.3) ? random.integer(200, 5000) : null,
    })),
  };
}

export function describeOutage({ outage, startsAfterMs, victims }: OutagePlan): string {
  const each = victims.map(
    ({ node, offMs, againAfterMs }) =>
      `${node} for ${offMs} ms${againAfterMs === null ? "" : ` and again ${againAfterMs} ms later`}`,
  );
  return `${outage} at ${startsAfterMs} ms: ${each.join(", ")}`;
}
