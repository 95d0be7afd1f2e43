// Chooses the operator accidents of a round from the seed alone.
import type { Random } from "../../simulation/engine/random.js";

/** In the order in which they are caused: an accident can block the access that the ones before it need. */
export const accidentNames = [
  "strayFiles",
  "hostileSettings",
  "tlsOnly",
  "promotionVetoed",
  "fullConnections",
  "localLockout",
  "hbaLockout",
  "unknownSetting",
  "syntaxError",
  "typoSwitchover",
  "catalogLock",
  "backendsTerminated",
  "wanLatency",
  "unsentWal",
  "storageStall",
] as const;
export type AccidentName = (typeof accidentNames)[number];

/** The query that terminates backends would itself wait for the lock, and a switchover would end the session for either. */
const exclusive: readonly AccidentName[] = ["typoSwitchover", "catalogLock", "backendsTerminated"];

export interface AccidentPlan {
  readonly accidents: readonly AccidentName[];
  /** What happens to the primary while the accidents are in place. */
  readonly crash: "hostDies" | "serverDies";
  readonly crashAfterMs: number;
  /** Seeds the choices that the accidents make themselves. */
  readonly seed: number;
}

/** Prefers the accidents used least, so that a short run covers as many as possible. */
export function planAccidents(
  random: Random,
  allowed: readonly AccidentName[],
  count: number,
  used: Readonly<Partial<Record<AccidentName, number>>>,
): AccidentPlan {
  const chosen: AccidentName[] = [];
  let left = allowed;
  while (chosen.length < count && left.length > 0) {
    const least = Math.min(...left.map((name) => used[name] ?? 0));
    const next = random.pick(left.filter((name) => (used[name] ?? 0) === least));
    chosen.push(next);
    left = left.filter((name) => name !== next && !(exclusive.includes(name) && exclusive.includes(next)));
  }
  return {
    accidents: accidentNames.filter((name) => chosen.includes(name)),
    crash: random.chance(0.5) ? "hostDies" : "serverDies",
    crashAfterMs: random.integer(0, 3000),
    seed: random.integer(0, 4294967295),
  };
}

export function describeAccidents({ accidents, crash, crashAfterMs }: AccidentPlan): string {
  return `${accidents.join(", ")}, then ${crash} on the primary after ${crashAfterMs} ms`;
}
