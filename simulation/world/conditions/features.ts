/** The knobs of the features that only some schedules have: sites, a second cluster, slots with an archive, and operations. */

import type { ConfigDocument } from "../../../src/control/state/config.js";
import type { QuorumPolicy } from "../../../src/control/state/policy.js";
import { Random } from "../../engine/random.js";

export interface SiteKnobs {
  readonly document: ConfigDocument;
  /** Nodes 3 and above change their upstream and their vote. */
  readonly cascades: boolean;
}

export interface SwapKnobs {
  readonly startsAsStandby: boolean;
  /** The following are in leases. */
  readonly swapEvery: number;
  readonly disasterEvery: number;
  readonly remoteFailoverEvery: number;
  readonly remoteRollbackEvery?: number;
  /** A primary is switched off at a forced demotion. The cluster's next primary crashes as it is promoted, and the first returns. */
  readonly hasAbsentPrimary?: boolean;
}

const siteStream = 60;
const retentionStream = 70;
const updateStream = 120;
const addressStream = 130;
const findingStream = 140;
const walLossStream = 150;
const operationStream = 80;
const generationStream = 82;
const rotationStream = 110;
const swapStream = 90;
const absenceStream = 91;
const backupStream = 100;
const unloggedStream = 170;
const inheritanceStream = 180;
const systemStream = 190;
const never = Number.POSITIVE_INFINITY;
const policies: readonly QuorumPolicy[] = [
  { second_site: "preferred" },
  { second_site: "preferred", strict: true },
  { second_site: "required" },
  { second_site: "required", acks: 2 },
  { acks: 1, strict: true },
  { acks: 2 },
];

export function drawSites(seed: number, always = false): SiteKnobs | null {
  const random = new Random(seed, siteStream);
  if (!random.chance(0.15) && !always) return null;
  const sites = random.chance(0.5) && { sites: { preferred: random.pick(["east", "west"]) } };
  return { document: { ...sites, quorum: random.pick(policies) }, cascades: random.chance(0.4) };
}

export function drawSwaps(seed: number, always = false): SwapKnobs | null {
  const random = new Random(seed, swapStream);
  if (!random.chance(0.1) && !always) return null;
  if (!always && new Random(seed, absenceStream).chance(0.15)) {
    return {
      hasAbsentPrimary: true,
      startsAsStandby: false,
      swapEvery: 0.5,
      disasterEvery: 1,
      remoteFailoverEvery: never,
    };
  }
  return {
    startsAsStandby: random.chance(0.5),
    swapEvery: random.pick([0.5, 2, never]),
    disasterEvery: random.pick([4, 8, never]),
    remoteFailoverEvery: random.pick([1.5, 4, never]),
    remoteRollbackEvery: random.pick([2, 6, never]),
  };
}

export function drawOperations(seed: number): boolean {
  return new Random(seed, operationStream).chance(0.1);
}

export function drawUpdates(seed: number): boolean {
  return new Random(seed, updateStream).chance(0.1);
}

export function drawSystemUpgrades(seed: number): boolean {
  return new Random(seed, systemStream).chance(0.15);
}

export function drawUnloggedRows(seed: number): boolean {
  return new Random(seed, unloggedStream).chance(0.1);
}

/** How many standbys the list of an adopted primary waits for, or 0 if there is none. Members must be able to replace them. */
export function drawInheritedAcks(seed: number, standbys: number): number {
  const random = new Random(seed, inheritanceStream);
  return random.chance(0.1) ? Math.min(standbys, random.pick([1, 1, 2])) : 0;
}

export function drawGenerations(seed: number): boolean {
  return new Random(seed, generationStream).chance(0.15);
}

export function drawRotations(seed: number, chance: number): boolean {
  return new Random(seed, rotationStream).chance(chance);
}

export function drawRetention(seed: number): boolean {
  return new Random(seed, retentionStream).chance(0.1);
}

export function drawBackups(seed: number): boolean {
  return new Random(seed, backupStream).chance(0.1);
}

/** Whether the primary loses its address. */
export function drawLostAddress(seed: number): boolean {
  return new Random(seed, addressStream).chance(0.06);
}

/** The share of the schedules in which disks lose WAL, unless another feature rules that out. */
const walLossShare = 0.4;

/** The models of slots, restores and the second cluster know no lost WAL. */
export function drawWalLoss(seed: number): boolean {
  const isModelled = !drawRetention(seed) && !drawGenerations(seed) && drawSwaps(seed) === null;
  return isModelled && new Random(seed, walLossStream).chance(walLossShare);
}

export function drawIrrelevantFindings(seed: number): number {
  return new Random(seed, findingStream).chance(0.25) ? 50 : 0;
}
