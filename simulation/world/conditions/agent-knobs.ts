/** Faults and settings that exist only in schedules with the real agent. */
import { maxRoundTripMs } from "../../../src/control/failover/lease.js";
import { Random } from "../../engine/random.js";

const stream = 50;

export const outages = ["storageStall", "rejectedReload", "failedLogin", "catalogLock"] as const;
export type Outage = (typeof outages)[number];
/**
 * A standby's receiver gets nothing, its restore_command hangs, or its replay is paused, either by PostgreSQL for a setting
 * that is too low or by an operator.
 */
export const stalls = ["silentReceiver", "hangingArchive", "lowerSettings", "pausedReplay"] as const;
export type Stall = (typeof stalls)[number];
export type AgentKnobs = ReturnType<typeof drawAgentKnobs>;

export function drawAgentKnobs(seed: number, leaseMs: number) {
  const random = new Random(seed, stream);
  return {
    /** Added to every round trip between agents, even after the faults have ended. */
    roundTripMs: random.chance(0.12) ? maxRoundTripMs(leaseMs) * random.between(0.4, 0.95) : 0,
    outages: outages.filter(() => random.chance(0.15)),
    outageEveryMs: leaseMs * random.between(1, 6),
    outageMeanMs: leaseMs * random.between(0.3, 4),
    unresponsiveTimeoutMs: leaseMs * random.pick([2, 5]),
    supervisorMeanMs: random.pick([0.1, 0.1, 1, leaseMs / 100]),
    /** The primary is cut off from the other agents for longer than a failover takes, but not from its clients. */
    isolatesPrimary: random.chance(0.15),
    /** After this long without a writable primary, faults pause until there is one. A cluster that stays down tests little. */
    pauseFaultsAfterMs: leaseMs * random.pick([1.2, 1.5, 1.5, 2, 2, 3, 4, Number.POSITIVE_INFINITY]),
    /** Switchovers wait for a pooler, for transactions, and for checkpoints that take `checkpointMs`. */
    drains: random.chance(0.15),
    checkpointMs: random.pick([1, 1, 400, 20_000]),
    changesConfig: random.chance(0.15),
    restartInPlaceEveryMs: random.chance(0.25) ? leaseMs * random.between(0.5, 4) : Number.POSITIVE_INFINITY,
    claimToStartMeanMs: leaseMs * random.pick([0.01, 0.3, 2]),
    /** A stopped primary's data and restart note are replaced by those of an earlier shutdown. */
    permitRollbackChance: random.pick([0, 0, 0.3]),
    /** Node 1 is an adopted database that starts outside recovery. */
    adoptsFirstNode: random.chance(0.1),
    /** How many non-members its commits wait for. See `drawInheritedAcks`. */
    inheritedAcks: 0,
    nodeMaintenanceEveryMs: random.chance(0.2) ? leaseMs * random.between(0.3, 2) : Number.POSITIVE_INFINITY,
    crashRecoveryTimeoutMs: leaseMs * random.pick([0, 2, 10, 10, 10]),
    /** The last value of each is the default. Shorter delays leave time for more failovers in a schedule. */
    failoverDelayMs: Math.round(leaseMs * random.pick([0, 0, 0.25, 4 / 3])),
    leaseWaitMs: leaseMs * random.pick([0, 1, 10 / 3, 10 / 3]),
    stalls: stalls.filter(() => random.chance(0.04)),
    /** The WAL, the data and a tablespace have a volume each. Outside scenarios, they become slow or hang at random. */
    hasSeparateVolumes: random.chance(0.2),
  };
}
