/** Combines the knobs of the world, a profile and the features into those of one schedule with the real agent. */

import type { Knobs } from "../engine/knobs.js";
import { Random } from "../engine/random.js";
import { drawProfile, lostAddresses, pickProfile, stableRaftKnobs } from "../faults/cluster/profiles.js";
import { drawAgentKnobs } from "../world/conditions/agent-knobs.js";
import {
  drawBackups,
  drawGenerations,
  drawInheritedAcks,
  drawIrrelevantFindings,
  drawLostAddress,
  drawOperations,
  drawRetention,
  drawRotations,
  drawSites,
  drawSwaps,
  drawSystemUpgrades,
  drawUnloggedRows,
  drawUpdates,
  drawWalLoss,
} from "../world/conditions/features.js";
import { type ClusterKnobs, drawClusterKnobs } from "../world/conditions/knobs.js";
import type { StackOptions } from "./options.js";

const never = Number.POSITIVE_INFINITY;

/** Quorum rules block writes by design once the nodes that they need are gone for good. */
const underQuorumRules = { diskFaults: false, membershipEveryMs: never, changesConfig: false, changesMode: false };

/** Draws the cluster's knobs and adapts the world's to them. Values in `options` take precedence. */
export function drawAgentSchedule(options: StackOptions, drawn: Knobs) {
  const { seed, set, clusterKnobs: given } = options;
  const random = new Random(seed, 20);
  const losesWal = given === undefined && options.stack !== "features" && drawWalLoss(seed);
  const profile = given?.profile ?? pickProfile(seed, random, given === undefined, losesWal);
  const knobs: Knobs = {
    ...drawn,
    ...(profile === "" ? {} : stableRaftKnobs(profile, random, drawn)),
    // These apply only if `diskFaults` is set.
    diskLossChance: random.pick([0, 0.05, 0.2, 0.5]),
    damageChance: random.pick([0, 0.05, 0.2, 0.5]),
    rollbackChance: random.pick([0, 0, 0.3, 1]),
    // TCP does not duplicate messages.
    duplicateChance: 0,
    ...set,
  };
  const { sites, swaps, retention } = drawFeatures(options, knobs);
  const clusterKnobs: ClusterKnobs = {
    ...drawClusterKnobs(random, knobs.initialVoters, knobs.leaseMs),
    ...drawAgentKnobs(seed, knobs.leaseMs),
    ...drawProfile(profile, random, knobs),
    ...(given === undefined && profile !== "" && drawLostAddress(seed) && lostAddresses(knobs.leaseMs)),
    profile,
    sites,
    ...(sites && underQuorumRules),
    // The model does not move slots along with a replaced or rolled-back data directory.
    ...(retention && {
      retention: true,
      diskFaults: false,
      permitRollbackChance: 0,
      faultsMs: Math.max(10_000, 8 * knobs.leaseMs),
    }),
    swaps,
    // The model of a new or replaced node copies only a primary of its own cluster.
    ...(swaps && {
      diskFaults: false,
      membershipEveryMs: never,
      permitRollbackChance: 0,
      adoptsFirstNode: false,
      drains: false,
      faultsMs: 15 * knobs.leaseMs,
    }),
    // A forced demotion and a planned promotion must both fit in, and other failovers would delay them.
    ...(swaps?.hasAbsentPrimary && {
      faultsMs: 8000 + 15 * knobs.leaseMs,
      firstFailoverMs: never,
      primaryFaultEveryMs: never,
      doubleFailoverEveryMs: never,
      hostCrashEveryMs: never,
    }),
    ...(options.stack === "features" && { drains: true, changesConfig: true }),
    irrelevantFindings: given === undefined ? drawIrrelevantFindings(seed) : 0,
    runsOperations: given === undefined && (options.stack === "features" || drawOperations(seed)),
    // A restart waits for some quiet seconds, which a shorter schedule would rarely have.
    ...(given === undefined && drawUpdates(seed) && { installsUpdates: true, faultsMs: 12_000 + 8 * knobs.leaseMs }),
    // The models of a restore and of the second cluster have no operator who would accept another order.
    upgradesSystems: given === undefined && swaps === null && !drawGenerations(seed) && drawSystemUpgrades(seed),
    hasUnloggedRows: given === undefined && drawUnloggedRows(seed),
    takesBackups: given === undefined && (options.stack === "features" || drawBackups(seed)),
    // The model has no second cluster that could follow a restore, and no operator who replaces the only restored copy.
    ...(given === undefined &&
      swaps === null &&
      drawGenerations(seed) && { changesGenerations: true, taskFailureChance: 0.03, diskFaults: false }),
    // The model has no enrollment, by which a new machine would get the current credentials, and no roles in a restore.
    ...(given === undefined &&
      knobs.warmStart &&
      !drawGenerations(seed) &&
      drawRotations(seed, options.stack === "features" ? 0.5 : 0.1) && {
        rotates: true,
        diskFaults: false,
        membershipEveryMs: never,
        permitRollbackChance: 0,
        adoptsFirstNode: false,
      }),
    // Only one disk may be bad at a time.
    ...(losesWal && { walLossEveryMs: knobs.leaseMs / 2, diskFaults: false, permitRollbackChance: 0 }),
    ...given,
    ...(set?.faultsMs === undefined ? {} : { faultsMs: set.faultsMs }),
  };
  // Sites bring quorum rules of their own. The models of swaps and rotations have no adopted node.
  const { quorum, rotates } = clusterKnobs;
  const mayInherit = given === undefined && quorum && sites === null && swaps === null && !rotates;
  const inheritedAcks = mayInherit ? drawInheritedAcks(seed, knobs.initialVoters - clusterKnobs.witnesses - 1) : 0;
  if (inheritedAcks <= 0) return { knobs, clusterKnobs };
  return { knobs, clusterKnobs: { ...clusterKnobs, ...underQuorumRules, adoptsFirstNode: true, inheritedAcks } };
}

/** Most schedules of the agent stack have no feature, which keeps them fast. */
function drawFeatures({ seed, stack, clusterKnobs: given }: StackOptions, { initialVoters }: Knobs) {
  const always = stack === "features";
  const mayHaveSites = (always || Object.keys(given ?? {}).length === 0) && initialVoters >= 3;
  const sites = given?.sites ?? (mayHaveSites ? drawSites(seed, always) : null);
  const retention = always || (given === undefined && drawRetention(seed));
  const maySwap = always || (given === undefined && sites === null && !retention);
  return { sites, retention, swaps: given?.swaps ?? (maySwap ? drawSwaps(seed, always) : null) };
}
