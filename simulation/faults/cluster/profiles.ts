/** Independently drawn knobs rarely combine so that a given protocol rule matters. Each profile concentrates on one subject. */

import type { Knobs } from "../../engine/knobs.js";
import { Random } from "../../engine/random.js";
import { type ClusterKnobs, foreverMs } from "../../world/conditions/knobs.js";

const never = Number.POSITIVE_INFINITY;

type Draw = (low: number, high: number) => number;

/** Quorum mode under constant writes, so that a wrong choice loses an acknowledged commit. */
function promised(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    warmUpMs: d(2, 3),
    witnesses: 0,
    quorum: true,
    changesMode: false,
    maximumLag: -1,
    maximumLagTimeMs: -1,
    writeEveryMs: d(0.02, 0.1),
    readEveryMs: random.chance(0.5) ? d(0.1, 0.4) : never,
    operatorEveryMs: never,
    tagEveryMs: never,
    membershipEveryMs: never,
    totalRestartEveryMs: never,
    maintenanceEveryMs: never,
    hangEveryMs: never,
    postmasterCrashEveryMs: never,
    hostCrashEveryMs: never,
    slowStopChance: 0,
    hangingStopChance: 0,
    vetoChance: 0,
  };
}

/** The primary's machine crashes repeatedly while its standbys lag by different amounts. */
function quorumFailovers(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...promised(random, d),
    primaryFaultEveryMs: d(1.2, 3),
    machineFaultShare: 0.7,
    serverRestartMeanMs: d(1.5, 4),
    recoveryMeanMs: d(0.01, 0.1),
    hostCrashEveryMs: random.chance(0.3) ? d(4, 10) : never,
    shipMeanMs: d(0.02, 0.4),
    shipRecords: random.pick([1000, 3, 1]),
    replayMeanMs: 0,
    stepMeanMs: d(0.001, 0.03),
    fatalStep: "",
    dataPartitionEveryMs: random.chance(0.5) ? d(1, 3) : never,
    dataPartitionForMs: d(0.5, 2),
    sharedNetwork: random.chance(0.3),
  };
}

/** Nodes enter and leave the durability set all the time, and primaries die meanwhile. */
function setChanges(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    tagEveryMs: d(0.2, 1),
    nofailoverShare: random.pick([0.1, 0.5]),
    membershipEveryMs: random.chance(0.4) ? d(1.5, 5) : never,
    reloadMeanMs: d(0.01, 0.3),
    primaryFaultEveryMs: d(1.5, 4),
  };
}

/** Primaries fail with unsent WAL, and return after their successors have failed. */
function tails(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    noiseEveryMs: d(0.01, 0.05),
    shipMeanMs: d(0.01, 0.1),
    shipRecords: random.pick([1, 3, 10]),
    doubleFailoverEveryMs: d(1, 3),
    primaryFaultEveryMs: random.chance(0.3) ? d(2, 5) : never,
    serverRestartMeanMs: d(1, 3),
  };
}

/** Faults between a promotion and its opening. */
function interruptedOpenings(random: Random, d: Draw): Partial<ClusterKnobs> {
  const hangsForEver = random.chance(0.3);
  return {
    ...quorumFailovers(random, d),
    stepMeanMs: d(0.01, 0.1),
    reloadMeanMs: d(0.01, 0.2),
    promoteMeanMs: d(0.01, 0.3),
    stepCrashChance: 0.01,
    fatalStep: random.pick(["promotion", "marker", "marker is written", "open", "list is in force", "write a record"]),
    fatalStepChance: random.pick([0.1, 0.3]),
    // Background WAL lengthens a timeline that never gets its marker.
    noiseEveryMs: random.chance(0.7) ? d(0.01, 0.05) : never,
    hangingPromoteChance: hangsForEver ? 0.5 : random.pick([0, 0.2]),
    promoteHangMs: hangsForEver ? foreverMs : d(1, 4),
  };
}

/** Old primaries return with diverged WAL, and nodes fail during their rejoin. */
function rejoins(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    serverRestartMeanMs: d(0.5, 2),
    copyMeanMs: d(0.3, 2),
    slowStopChance: random.pick([0, 0.5]),
    slowStopMs: d(0.3, 2),
    hostCrashEveryMs: d(2, 6),
    postmasterCrashEveryMs: random.chance(0.5) ? d(2, 6) : never,
  };
}

/** Nodes restart just after a pledge, while the old primary is still running. */
function pledges(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    machineFaultShare: 0,
    contestedEveryMs: d(2, 5),
    operatorEveryMs: d(1.5, 5),
    serverRestartMeanMs: d(0.05, 0.4),
    fatalStep: random.pick([
      "pledge",
      "pledge is durable",
      "end the receiver",
      "prove the pledge",
      "report is sent",
      "report is sent",
      "point the receiver",
    ]),
    fatalStepChance: random.pick([0.1, 0.3]),
    shipMeanMs: d(0.002, 0.1),
    stepMeanMs: d(0.001, 0.01),
    reconnectMs: d(0.02, 0.1),
    orphansLinger: random.chance(0.5) ? 0.5 : 0,
    sharedNetwork: random.chance(0.1),
  };
}

/**
 * The primary's agent crashes with a proposal in flight and restarts with an outdated log, while the synchronous set
 * changes.
 */
function agentRestarts(random: Random, d: Draw, nodes: number): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    warmUpMs: 0,
    witnesses: nodes < 3 ? 0 : random.pick([0, 1, 1]),
    primaryFaultEveryMs: d(5, 20),
    hostCrashEveryMs: never,
    proposerCrashChance: random.pick([0.1, 0.3]),
    machineFollowsChance: random.pick([0.3, 0.8]),
    machineFollowsMeanMs: d(0.1, 0.8),
    tagEveryMs: d(1, 3),
    nofailoverShare: 0,
    stepMeanMs: d(0.001, 0.01),
    reloadMeanMs: d(0.002, 0.02),
    shipMeanMs: d(0.1, 0.5),
  };
}

/** Primaries fail soon after their promotion, before their standbys have completed the timeline switch. */
function forks(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    segmentRecords: random.pick([64, 256]),
    noiseEveryMs: d(0.01, 0.05),
    shipMeanMs: d(0.02, 0.15),
    shipRecords: random.pick([1, 3, 10]),
    standbyFlushMeanMs: 0,
    primaryFaultEveryMs: d(0.6, 1.5),
    hostCrashEveryMs: d(0.6, 2),
    maintenanceEveryMs: d(0.6, 2),
    serverRestartMeanMs: d(0.1, 2),
    promoteMeanMs: d(0.005, 0.05),
    stepMeanMs: d(0.001, 0.01),
  };
}

/** The lease duration changes repeatedly, while the holder is isolated or without an agent. */
function leases(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    quorum: random.chance(0.5),
    leaseChangeEveryMs: d(0.5, 2),
    primaryFaultEveryMs: d(6, 15),
    machineFaultShare: 0,
    hostCrashEveryMs: never,
    sharedNetwork: false,
  };
}

/** Nodes are added and removed, often beginning with a single node that bootstraps the cluster. */
function joins(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    quorum: random.chance(0.5),
    warmUpMs: 0,
    membershipEveryMs: d(0.3, 1),
    copyMeanMs: d(0.05, 0.3),
    primaryFaultEveryMs: d(4, 10),
    firstFailoverMs: d(3, 6),
  };
}

/** Asynchronous mode. The primary's processes die while its standbys lag, and its host stays up. */
function crashes(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    quorum: false,
    warmUpMs: 0,
    processCrashEveryMs: d(1, 3),
    primaryFaultEveryMs: random.chance(0.3) ? d(4, 10) : never,
    firstFailoverMs: never,
    operatorEveryMs: random.chance(0.3) ? d(1.5, 5) : never,
    serverRestartMeanMs: d(0.05, 1.5),
    recoveryMeanMs: d(0.01, 1.5),
    shipMeanMs: d(0.002, 0.3),
    noiseEveryMs: d(0.05, 0.5),
    orphansLinger: random.pick([0, 0.5]),
    handoverRecords: random.pick([1000, 2, 1]),
    damagedOfferChance: random.pick([0, 0, 0.3]),
    withoutHandover: [1, 2, 3, 4, 5].filter(() => random.chance(0.15)),
    rereadWalMs: random.pick([500, 5000]),
    replayMeanMs: random.pick([0, 5, d(0.05, 0.5)]),
    fatalStep: random.pick(["", "write handed WAL", "wake recovery"]),
    ...(random.chance(0.3) && unrecordedOpenings(random, d)),
  };
}

/** A successor crashes just after its opening and cannot read its marker, while its predecessor returns with unsent WAL. */
function unrecordedOpenings(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    unrecordedOpeningChance: 0.5,
    firstFailoverMs: d(1, 2),
    processCrashEveryMs: d(4, 10),
    serverRestartMeanMs: d(0.05, 0.3),
    recoveryMeanMs: d(0.01, 0.1),
    shipMeanMs: d(0.3, 1),
    faultsMs: d(10, 15),
    ...(random.chance(0.5) ? { rejectConnectionsChance: 1 } : { outages: ["catalogLock"], outageEveryMs: d(0.5, 1) }),
  };
}

/** Disks lose WAL in a cluster that is otherwise healthy, and whose standbys confirm commits quickly. */
function badDisks(random: Random, d: Draw): Partial<ClusterKnobs> {
  return {
    ...quorumFailovers(random, d),
    primaryFaultEveryMs: random.chance(0.3) ? d(4, 10) : never,
    firstFailoverMs: never,
    contestedEveryMs: never,
    isolatesPrimary: false,
    dataPartitionEveryMs: never,
    serverRestartMeanMs: d(0.02, 1),
    flushMeanMs: d(0.001, 0.01),
    shipMeanMs: d(0.001, 0.03),
    standbyFlushMeanMs: 0,
  };
}

const profiles: Readonly<Record<string, typeof agentRestarts>> = {
  quorumFailovers,
  setChanges,
  tails,
  interruptedOpenings,
  rejoins,
  pledges,
  agentRestarts,
  forks,
  leases,
  joins,
  crashes,
  badDisks,
};
export const profileNames = Object.keys(profiles);

/** `crashes` and `badDisks` are drawn from streams of their own, so that recorded seeds keep their profiles. */
export function pickProfile(seed: number, random: Random, mayCrash: boolean, losesWal: boolean): string {
  const drawn = random.chance(0.6)
    ? random.pick(profileNames.filter((name) => name !== "crashes" && name !== "badDisks"))
    : "";
  if (losesWal && drawn === "" && new Random(seed, 28).chance(0.8)) return "badDisks";
  return mayCrash && drawn !== "" && new Random(seed, 27).chance(0.1) ? "crashes" : drawn;
}

export function drawProfile(name: string, random: Random, { leaseMs, nodes }: Knobs): Partial<ClusterKnobs> {
  return profiles[name]?.(random, (low, high) => leaseMs * random.between(low, high), nodes) ?? {};
}

/** Profiles make Raft's own faults rare. If no leader outlasts a lease, no failover completes and little is tested. */
export function stableRaftKnobs(profile: string, random: Random, knobs: Knobs): Partial<Knobs> {
  const d: Draw = (low, high) => knobs.leaseMs * random.between(low, high);
  const rarely = (chance: number): number => (random.chance(chance) ? d(3, 10) : never);
  return {
    initialVoters: profile === "joins" ? random.pick([1, knobs.nodes]) : knobs.nodes,
    lossChance: random.pick([0, 0, 0.01]),
    delayMeanMs: Math.min(knobs.delayMeanMs, knobs.leaseMs / 40),
    tailChance: random.pick([0, 0, 0.01]),
    partition: random.pick(["none", "isolate", "symmetric"]),
    partitionEveryMs: d(3, 8),
    partitionForMs: d(0.3, 2),
    resetEveryMs: never,
    stallChance: 0,
    diskErrorChance: 0,
    boundaryCrashChance: 0,
    crashEveryMs: rarely(0.3),
    pauseEveryMs: rarely(0.3),
    restartMeanMs: d(0.02, 0.5),
    transferEveryMs: never,
    campaignEveryMs: rarely(0.2),
    warmStart: true,
    ...(profile === "agentRestarts" && { restartMeanMs: d(0.02, 0.1) }),
    ...(profile === "leases" && { restartMeanMs: d(1, 4), partitionForMs: d(1, 4) }),
  };
}

/** The evidence of a lost address takes many seconds to collect, and a failover for another cause would discard it. */
export function lostAddresses(leaseMs: number): Partial<ClusterKnobs> {
  return {
    addressLostEveryMs: 3 * leaseMs,
    faultsMs: 20_000 + 10 * leaseMs,
    writeEveryMs: 300,
    readEveryMs: 1000,
    noiseEveryMs: 500,
    firstFailoverMs: never,
    primaryFaultEveryMs: 60_000,
    processCrashEveryMs: never,
    doubleFailoverEveryMs: never,
    contestedEveryMs: never,
    operatorEveryMs: 30_000,
    isolatesPrimary: false,
  };
}
