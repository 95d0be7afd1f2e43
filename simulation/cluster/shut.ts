/**
 * Servers that let nobody in after a start: a transaction with many subtransactions was open at their last checkpoint, and only
 * newer WAL tells what became of it. Drawn from a stream of its own, so that the schedules without them stay as they are.
 */
import { Random } from "../engine/random.js";

/** Of the world's streams: that of this layer's thirteenth concern. */
const shutStream = 32;

export type ShutKnobs = {
  /** How many of the starts end so. */
  readonly shutChance: number;
  /** How many reads of the marker on a standby find its catalog locked. Never drawn; tests set it. */
  readonly catalogLockChance: number;
};

export function drawShutKnobs(seed: number): ShutKnobs {
  const random = new Random(seed, shutStream);
  return { shutChance: random.chance(0.12) ? random.pick([0.3, 1]) : 0, catalogLockChance: 0 };
}

/** How many of the messages with WAL end it. */
export const openingChance = 0.3;

/** As src/postgres/server/startup-process.ts; shorter where the lease is, so that a schedule need not last that long. */
export function restPatienceMs(leaseMs: number): number {
  return Math.min(3000, leaseMs);
}
