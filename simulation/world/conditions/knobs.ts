/** The parameters of a schedule with the real agent. Most times are multiples of the lease duration. */

import type { Random } from "../../engine/random.js";
import type { AgentKnobs } from "./agent-knobs.js";
import type { SiteKnobs, SwapKnobs } from "./features.js";

const never = Number.POSITIVE_INFINITY;
/** Longer than the recovery limit. */
export const foreverMs = 200_000;

/** The steps of an agent before which a crash can be injected. */
const steps = [
  "pledge",
  "pledge is durable",
  "end the receiver",
  "prove the pledge",
  "report is sent",
  "token",
  "promotion is durable",
  "promotion",
  "marker",
  "marker is written",
  "open",
  "set the list",
  "list is in force",
  "write a record",
  "settle",
  "pointedAt is durable",
  "point the receiver",
  "rejoin intent",
  "expire the lease",
  "release",
  "checkpoint",
  "shutdown checkpoint",
] as const;

export type ClusterKnobs = Readonly<
  ReturnType<typeof drawClusterKnobs> & AgentKnobs & { sites: SiteKnobs | null; swaps: SwapKnobs | null }
>;

export function drawClusterKnobs(random: Random, nodes: number, leaseMs: number) {
  const d = (low: number, high: number): number => leaseMs * random.between(low, high);
  const sometimes = (chance: number, present: () => number, absent: number): number =>
    random.chance(chance) ? present() : absent;
  const witnesses = nodes <= 2 ? 0 : nodes === 3 ? Number(random.chance(0.25)) : sometimes(0.3, () => 2, 0);
  return {
    /** A name from faults/cluster/profiles.ts, or empty if each knob is drawn independently. */
    profile: "",
    /** The servers have logical slots and an archive. */
    retention: false,
    /** An operator starts and cancels rolling restarts. */
    runsOperations: false,
    /** Package updates replace the programs of running servers. */
    installsUpdates: false,
    /** Machines get a new operating system, whose C library sorts text differently. */
    upgradesSystems: false,
    /** Unlogged tables have rows, so that a stop of the primary's service is taken for a restart. */
    hasUnloggedRows: false,
    /** Backups and verifications run on a schedule. */
    takesBackups: false,
    /** An operator restores and upgrades the cluster. */
    changesGenerations: false,
    taskFailureChance: 0,
    /** The nodes have the credentials of `setup`, and an operator rotates them. */
    rotates: false,
    /** How many errors each node reports that concern no decision. */
    irrelevantFindings: 0,
    witnesses: Math.min(witnesses, Math.max(nodes - 2, 0)),
    faultsMs: random.chance(0.08) ? d(15, 30) : d(5, 9),
    /** Faults begin when commits first wait for standbys, or at this time. */
    warmUpMs: 0,
    /** The open timeout may have doubled several times before the faults ended. */
    recoveryLimitMs: 120_000,
    quorum: random.chance(0.6),
    /** The cluster came from force-quorum, and a lost node may answer as the only member of a competing cluster. */
    wasForced: random.chance(0.1),
    changesMode: random.chance(0.2),
    ...lagLimits(random.chance(0.15) ? random.integer(0, 4) : -1, leaseMs),

    writeEveryMs: d(0.03, 0.3),
    readEveryMs: sometimes(0.7, () => d(0.1, 0.6), never),
    noiseEveryMs: sometimes(0.5, () => d(0.3, 2), never),
    operatorEveryMs: sometimes(0.6, () => d(1, 8), never),
    /** Tags that move nodes into and out of the durability set. */
    tagEveryMs: sometimes(0.4, () => d(0.4, 3), never),
    /** How many of the changed tags are nofailover. */
    nofailoverShare: 0.25,
    membershipEveryMs: sometimes(0.25, () => d(3, 12), never),
    reinitEveryMs: sometimes(0.08, () => d(2, 6), never),
    leaseChangeEveryMs: never,

    flushMeanMs: random.pick([0.2, 2, leaseMs / 30]),
    shipMeanMs: random.pick([0.5, 3, leaseMs / 20, leaseMs / 3]),
    /** Records in one message, at most. */
    shipRecords: random.pick([1000, 1000, 3, 1]),
    standbyFlushMeanMs: random.pick([0, 1, leaseMs / 20]),
    replayMeanMs: random.pick([0, 0, 5, leaseMs / 4, leaseMs * 2]),
    reconnectMs: random.pick([100, leaseMs / 10, leaseMs / 3]),
    reloadMeanMs: random.pick([1, 10, leaseMs / 5]),
    stepMeanMs: random.pick([1, 5, leaseMs / 40, leaseMs / 8]),

    stepCrashChance: sometimes(0.4, () => random.pick([0.003, 0.02, 0.06]), 0),
    /** A step at which crashes are frequent. */
    fatalStep: random.chance(0.5) ? random.pick(steps) : "",
    fatalStepChance: random.pick([0.1, 0.4]),
    /** Crashes and pauses that target the primary. */
    primaryFaultEveryMs: sometimes(0.5, () => d(1, 5), never),
    /** The share of those that always crash the whole machine. */
    machineFaultShare: 0,
    /** If no other fault has replaced the first primary by then, its machine is switched off. */
    firstFailoverMs: sometimes(0.9, () => d(1, 3), never),
    /** A primary stays down until its successor has failed too. */
    doubleFailoverEveryMs: never,
    contestedEveryMs: sometimes(0.3, () => d(2, 6), never),
    /** An agent crashes after it has sent a proposal but before it has written it. */
    proposerCrashChance: 0,
    /** A new primary acknowledges commits, and crashes before it has proposed `opened`. */
    unrecordedOpeningChance: 0,
    /** A crash of the primary's agent is soon followed by a crash of its machine. */
    machineFollowsChance: 0,
    machineFollowsMeanMs: 0,
    postmasterCrashEveryMs: sometimes(0.5, () => d(2, 10), never),
    /** The primary's server dies in one of several ways, on a host that stays up. */
    processCrashEveryMs: never,
    hostCrashEveryMs: sometimes(0.4, () => d(2, 10), never),
    totalRestartEveryMs: sometimes(0.12, () => d(4, 15), never),
    hangEveryMs: sometimes(0.2, () => d(3, 12), never),
    hangMeanMs: d(0.5, 3),
    /** With a fast restart, the last primary is often chosen again. */
    serverRestartMeanMs: random.chance(0.5) ? d(0.05, 0.5) : d(1, 4),
    maintenanceEveryMs: sometimes(0.2, () => d(2, 10), never),
    recoveryMeanMs: random.pick([5, leaseMs / 10, leaseMs]),
    orphansLinger: random.chance(0.3) ? 0.3 : 0,
    orphanMs: d(0.2, 2),
    slowStopChance: sometimes(0.3, () => 0.3, 0),
    slowStopMs: d(0.3, 4),
    hangingStopChance: sometimes(0.2, () => 0.15, 0),
    promoteMeanMs: random.pick([5, leaseMs / 20, leaseMs / 2]),
    hangingPromoteChance: sometimes(0.15, () => 0.2, 0),
    promoteHangMs: d(2, 8),
    vetoChance: sometimes(0.1, () => 0.3, 0),
    copyMeanMs: d(0.1, 3),

    /** Records in a WAL segment; 0 leaves segment and history files out of the model. */
    segmentRecords: sometimes(0.3, () => random.pick([16, 64, 256]), 0),
    /** After a crash, a standby rejects connections until it gets more WAL, as with overflowed subtransactions. */
    rejectConnectionsChance: sometimes(0.12, () => random.pick([0.3, 1]), 0),
    blockedMarkerChance: sometimes(0.05, () => random.pick([0.4, 0.8]), 0),
    slowHookChance: sometimes(0.03, () => 0.3, 0),
    /** Duration of a slow hook, and of the operator's reaction to a blocked marker. */
    promotionWaitMs: random.chance(0.2) ? 15_000 : d(0.1, 2),

    diskFaults: random.chance(0.25),
    /** The shares of lost and of rolled-back state directories that take the data directory with them. */
    dataLostShare: random.pick([0, 0.5, 1]),
    dataRolledBackShare: random.pick([0, 0.5, 1]),
    /** The shares of replacements that discard intact data, and that leave the standby running. */
    emptiedShare: random.pick([0, 0.3, 1]),
    keepRunningShare: random.pick([0, 0.5, 1]),
    replaceAfterMeanMs: d(0.2, 4),
    /** More disks may fail than quorum mode tolerates, so that the operator has to accept data loss. */
    losesPromised: random.chance(0.2),
    /** One disk loses the end of its WAL. */
    walLossEveryMs: never,

    dataPartitionEveryMs: sometimes(0.3, () => d(1, 6), never),
    dataPartitionForMs: d(0.5, 5),
    /** The primary's address leads nowhere, but its machine can still dial out. */
    addressLostEveryMs: never,
    addressLostForMs: 60_000,
    /** WAL travels over the same network as the agents' messages. */
    sharedNetwork: random.chance(0.6),

    /** Records in one piece of handed WAL, at most. */
    handoverRecords: 1000,
    /** The time to read one such piece. */
    handoverPieceMs: 0.5,
    /** The last record on offer cannot be replayed. */
    damagedOfferChance: 0,
    /** The nodes that run a release without WAL handover, and so do not see an offer. */
    withoutHandover: [] as readonly number[],
    /** The nodes that speak only the oldest peer protocol. */
    oldAgents: [] as readonly number[],
    /** wal_retrieve_retry_interval */
    rereadWalMs: 500,
  };
}

/** How far a candidate may be behind, in bytes or in time; -1: no limit. The larger limits are ages. */
function lagLimits(limit: number, leaseMs: number): { maximumLag: number; maximumLagTimeMs: number } {
  return limit > 2
    ? { maximumLag: -1, maximumLagTimeMs: (limit - 2) * leaseMs }
    : { maximumLag: limit, maximumLagTimeMs: -1 };
}
