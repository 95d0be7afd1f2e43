/** The knobs of a scenario: fast, healthy machines in asynchronous mode. The seed only varies their timing. */

import { witnessSettings } from "../../src/control/config/agent-config.js";
import { Injector } from "../engine/injector.js";
import { disabledKnobs, type Knobs } from "../engine/knobs.js";
import type { StackOptions } from "../stacks/options.js";
import type { ClusterKnobs } from "../world/conditions/knobs.js";
import type { Scenario } from "./script.js";

const never = Number.POSITIVE_INFINITY;
const leaseMs = 3000;

const machines: Partial<Knobs> = {
  ...disabledKnobs,
  leaseMs,
  delayMeanMs: 0.2,
  writeMeanMs: 0.5,
  syncMeanMs: 1,
  restartMeanMs: 50,
  warmStart: true,
};

const servers: Partial<ClusterKnobs> = {
  profile: "",
  witnesses: 0,
  quorum: false,
  wasForced: false,
  adoptsFirstNode: false,
  changesMode: false,
  changesConfig: false,
  drains: false,
  diskFaults: false,
  sharedNetwork: false,
  outages: [],
  stalls: [],
  hasSeparateVolumes: false,
  maximumLag: -1,
  maximumLagTimeMs: -1,
  segmentRecords: 0,
  firstFailoverMs: never,
  pauseFaultsAfterMs: never,
  rejectConnectionsChance: 0,
  vetoChance: 0,
  slowHookChance: 0,
  unresponsiveTimeoutMs: 5 * leaseMs,
  failoverDelayMs: witnessSettings.failoverDelayMs,
  leaseWaitMs: 10_000,

  writeEveryMs: 100,
  readEveryMs: 500,
  noiseEveryMs: never,
  roundTripMs: 0,
  supervisorMeanMs: 0.1,
  flushMeanMs: 0.2,
  shipMeanMs: 0.5,
  shipRecords: 1000,
  standbyFlushMeanMs: 0,
  replayMeanMs: 0,
  reconnectMs: 100,
  reloadMeanMs: 1,
  stepMeanMs: 1,
  promoteMeanMs: 5,
  recoveryMeanMs: 5,
  serverRestartMeanMs: 20,
  claimToStartMeanMs: 20,
  checkpointMs: 1,
  copyMeanMs: 100,
};

/** Leaves out every random fault and operation. */
class ClientsOnly extends Injector {
  override allows(kind: string): boolean {
    return kind === "write" || kind === "read" || kind === "noise";
  }
}

/** The options that leave all faults to the scenario. */
export function calmOptions({ nodes, set, clusterKnobs }: StackOptions, { knobs }: Scenario) {
  return {
    stack: "agent" as const,
    injector: new ClientsOnly(),
    set: { ...machines, initialVoters: nodes, ...set },
    clusterKnobs: { ...servers, ...knobs, ...clusterKnobs },
  };
}
