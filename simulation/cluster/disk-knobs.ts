/**
 * Lost, damaged and rolled-back disks in the whole stack: drawn from a stream of their own, so that the schedules without
 * them stay as they are. Times are fractions of D.
 */
import type { Knobs } from "../engine/knobs.js";
import { Random } from "../engine/random.js";

/** Of the world's streams: that of this layer's fifth concern. */
const diskStream = 24;

export type DiskKnobs = {
  /** Any of the faults below is in the schedule. */
  readonly diskFaults: boolean;
  /** A lost disk is the whole machine's: PGDATA is on it too. */
  readonly dataLostShare: number;
  /** A rolled-back disk has PGDATA on it. */
  readonly dataRolledBackShare: number;
  /** The operator gives the node empty disks, although its data are good. */
  readonly emptiedShare: number;
  /** The operator takes the state directory away from under a standby that runs: the agent's next start finds it empty. */
  readonly besideShare: number;
  /** Until somebody sees to a node that does not start. */
  readonly replaceAfterMeanMs: number;
  /** More data may be lost than quorum mode promises to survive: then an operator has to accept the loss. */
  readonly losesPromised: boolean;
};

const none: DiskKnobs = {
  diskFaults: false,
  dataLostShare: 0,
  dataRolledBackShare: 0,
  emptiedShare: 0,
  besideShare: 0,
  replaceAfterMeanMs: 0,
  losesPromised: false,
};

/** A quarter of the schedules. */
function takesDiskFaults(random: Random): boolean {
  return random.chance(0.25);
}

export function drawDiskKnobs(seed: number, leaseMs: number): DiskKnobs {
  const random = new Random(seed, diskStream);
  if (!takesDiskFaults(random)) return none;
  return {
    diskFaults: true,
    dataLostShare: random.pick([0, 0.5, 1]),
    dataRolledBackShare: random.pick([0, 0.5, 1]),
    emptiedShare: random.pick([0, 0.3, 1]),
    besideShare: random.pick([0, 0.5, 1]),
    replaceAfterMeanMs: leaseMs * random.between(0.2, 4),
    losesPromised: random.chance(0.2),
  };
}

/** The chances at each restart, which are the world's. */
export function diskChances(seed: number): Partial<Knobs> {
  if (!takesDiskFaults(new Random(seed, diskStream))) return {};
  const random = new Random(seed, diskStream + 1);
  return {
    diskLossChance: random.pick([0, 0.05, 0.2, 0.5]),
    damageChance: random.pick([0, 0.05, 0.2, 0.5]),
    rollbackChance: random.pick([0, 0, 0.3, 1]),
  };
}
