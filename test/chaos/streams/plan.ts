// Chooses the stream faults, and what the streams do in a round, from the seed alone. Pure.
import type { Random } from "../../../simulation/engine/random.js";
import type { FaultName } from "../plan.js";

export const streamFaultNames = [
  "recloned",
  "sendersFreeze",
  "streamsCut",
  "archiveFull",
  "promotedByHand",
  "sendersKilled",
] as const;
export type StreamFaultName = (typeof streamFaultNames)[number];

/** The ordinary faults that each one amounts to. They decide whether asynchronous mode may lose commits. */
export const amountsTo: Record<StreamFaultName, readonly FaultName[]> = {
  recloned: ["switchover"],
  sendersFreeze: ["hostDies"],
  streamsCut: ["hostDies"],
  archiveFull: ["hostDies"],
  promotedByHand: [],
  sendersKilled: ["serverDies"],
};

/**
 * These take away what the streams are compared against. A mode change suspends the guarantee, a node with a full
 * disk gives up retained WAL by design, and a bad disk loses it.
 */
export const notWithStreams: readonly string[] = ["modeChanges", "fullDisk", "walLost"];

/** Prefers the faults used least, so that a short run covers as many as possible. */
export function planStreamFault(
  random: Random,
  allowed: readonly StreamFaultName[],
  used: Readonly<Partial<Record<StreamFaultName, number>>>,
): StreamFaultName {
  const least = Math.min(...allowed.map((name) => used[name] ?? 0));
  return random.pick(allowed.filter((name) => (used[name] ?? 0) === least));
}

export interface Pace {
  /** False if the lagging consumer is away during the faults. */
  readonly reads: boolean;
  /** False if the schema changes only before the faults. Newer dead rows would make a reader refresh a stale horizon. */
  readonly keepsChanging: boolean;
  /** False if the lagging consumer and the archive carry their backlog into the next round. */
  readonly catchesUp: boolean;
}

/** No backlog is carried twice, so that the retained WAL fits on a small disk. */
export function planPace(random: Random, fault: StreamFaultName | null, previous: Pace | null): Pace {
  return {
    reads: fault === "archiveFull" || (fault !== "recloned" && random.chance(0.3)),
    keepsChanging: random.chance(fault === "recloned" ? 0.3 : 0.8),
    catchesUp: previous?.catchesUp === false || random.chance(0.5),
  };
}
