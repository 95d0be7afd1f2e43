// Chooses the lasting faults of a round, and the node that runs doctor, from the seed alone. Pure.
import type { Random } from "../../../simulation/engine/random.js";
import { type AccidentName, accidentNames } from "../accident-plan.js";

type Target = "cluster" | "standby" | "anyNode";

/** These need servers that answer and load their configuration, which an accident can prevent. */
const serverFaults = {
  none: "cluster",
  failoverPaused: "cluster",
  archiveFails: "cluster",
  replayBlocked: "standby",
  replayPaused: "standby",
  nofailover: "standby",
  hookMissing: "standby",
  hookFails: "standby",
  replicationLockout: "standby",
  fullSenders: "standby",
  tablespaceMissing: "standby",
  fullDisk: "standby",
  receiverFreezes: "standby",
  startupFreezes: "standby",
  serverFreezes: "standby",
} as const satisfies Record<string, Target>;

const hostFaults = {
  agentFreezes: "standby",
  hostFreezes: "standby",
  hostDown: "standby",
  partition: "standby",
  undialable: "anyNode",
  cannotDial: "anyNode",
  raftPortClosed: "anyNode",
  postgresPortClosed: "anyNode",
  raftWithPrimary: "standby",
  postgresWithPrimary: "standby",
  raftBetweenStandbys: "standby",
  postgresBetweenStandbys: "standby",
} as const satisfies Record<string, Target>;

export type ServerFaultName = keyof typeof serverFaults;
export type HostFaultName = keyof typeof hostFaults;
export type LastingName = ServerFaultName | AccidentName | HostFaultName;

/** In the order in which they are caused. `hookFails` is the lasting form of `promotionVetoed`. */
export const lastingNames: readonly LastingName[] = [
  ...(Object.keys(serverFaults) as ServerFaultName[]),
  ...accidentNames.filter((name) => name !== "promotionVetoed"),
  ...(Object.keys(hostFaults) as HostFaultName[]),
];

/** The control has no fault. Doctor never runs a hook, so it cannot know that one will veto the only candidate. */
const alone: readonly LastingName[] = ["none", "hookFails"];

/** Nodes are numbered by role, so that a plan does not depend on who won the last failover: 0 is the primary. */
export interface LastingPlan {
  readonly fault: LastingName;
  /** Null if the fault affects the whole cluster. */
  readonly node: number | null;
  /** Seeds the choices that the fault makes itself. */
  readonly seed: number;
}

export interface DoctorPlan {
  readonly faults: readonly LastingPlan[];
  /** The node on which doctor runs. */
  readonly asked: number;
}

export interface DoctorRound {
  readonly nodes: number;
  readonly mostFaults: number;
  readonly allowed: readonly LastingName[];
  /** The number of earlier rounds with each fault. */
  readonly used: (fault: LastingName) => number;
}

/** Prefers the faults used least, so that a short run covers as many as possible. No node gets two of its own. */
export function planDoctorRound(random: Random, { nodes, mostFaults, allowed, used }: DoctorRound): DoctorPlan {
  const count = random.integer(1, mostFaults);
  const faults: LastingPlan[] = [];
  const freeNodes = (fault: LastingName) =>
    Array.from({ length: nodes }, (_, node) => node).filter(
      (node) => (node > 0 || targetOf(fault) === "anyNode") && !faults.some((plan) => plan.node === node),
    );
  while (faults.length < count) {
    const possible = allowed.filter(
      (name) =>
        faults.every(({ fault }) => canCombine(fault, name)) &&
        (targetOf(name) === "cluster" || freeNodes(name).length > 0),
    );
    if (possible.length === 0) break;
    const least = Math.min(...possible.map(used));
    // The same mistake is often made on several nodes.
    const repeated = random.chance(0.25) ? possible.find((name) => name === faults[0]?.fault) : undefined;
    const fault = repeated ?? random.pick(possible.filter((name) => used(name) === least));
    const node = targetOf(fault) === "cluster" ? null : random.pick(freeNodes(fault));
    faults.push({ fault, node, seed: random.integer(0, 4294967295) });
  }
  return {
    faults: faults.toSorted((a, b) => lastingNames.indexOf(a.fault) - lastingNames.indexOf(b.fault)),
    asked: random.integer(0, nodes - 1),
  };
}

function targetOf(fault: LastingName): Target {
  const targets: Partial<Record<LastingName, Target>> = { ...serverFaults, ...hostFaults };
  return targets[fault] ?? "cluster";
}

function canCombine(one: LastingName, other: LastingName): boolean {
  const both = [one, other];
  if (both.some((name) => alone.includes(name))) return false;
  if (one === other) return targetOf(one) !== "cluster";
  const hasAccident = both.some((name) => accidentNames.some((accident) => accident === name));
  return !hasAccident || both.some((name) => name in hostFaults);
}
