/** Derives the readiness monitor's inputs from what the agent already knows. No I/O. */

import type { AgentConfig } from "../control/config/agent-config.js";
import { checkCrashWait } from "../control/failover/crash-wait.js";
import { checkLagLimit, lagLimits } from "../control/failover/lag.js";
import { maxRoundTripMs } from "../control/failover/lease.js";
import type { ControlState } from "../control/state/control-state.js";
import { isElectable, isMarked, isReleased, memberById } from "../control/state/queries.js";
import { type Finding, findingOf, warning } from "../control/values/findings.js";
import { checkAgentBlocks, checkLapses, checkLeaseWait } from "../control/values/lapses.js";
import type { NodeId } from "../raft/types.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import type { OptionalComponents } from "./optional-components.js";
import type { GossipTable } from "./peers/gossip.js";
import type { LoopLag } from "./runtime/loop-lag.js";
import { modeOf } from "./runtime/mode.js";
import type { ReadinessOptions } from "./server/readiness.js";
import type { ServerStatus } from "./server/status.js";
import { archiveRequest } from "./standby-cluster/archive.js";

type RoundTrip = (id: NodeId) => number | null;
type Reporter = { readonly findings: readonly Finding[] };

export function readinessInputs(
  {
    selfId,
    config,
    driver,
    network,
    gossipTable,
    serverStatus,
    tracker,
    recloneGuard,
    dataCheck,
    features,
    containment,
    optional,
    volumes,
    loop,
  }: {
    selfId: NodeId;
    config: () => AgentConfig;
    driver: RaftDriver;
    network: { isAuthenticated(): boolean };
    gossipTable: GossipTable;
    serverStatus: ServerStatus;
    tracker: Reporter;
    recloneGuard: Reporter;
    dataCheck: Reporter;
    features: Reporter & { readonly areFactsStale: boolean };
    containment: Reporter;
    optional: OptionalComponents;
    volumes: Reporter;
    loop: Pick<LoopLag, "worstBlockMs">;
  },
  roundTripMs: RoundTrip,
): Pick<
  ReadinessOptions,
  "observed" | "areFactsStale" | "peers" | "upstream" | "transition" | "awaitsStandbys" | "serverStopped"
> {
  const { archivePermit, stalls, applier, drift, database, lastingHang, smartStop, successors } = optional;
  const { updates, retention, reachability, storageWatch } = optional;
  const ofServer = [archivePermit, stalls, applier, drift, database, lastingHang];
  return {
    observed: (hasPriorityTag) => [
      ...ofServer.flatMap(({ findings }) => findings),
      ...(serverStatus.serverGone ? [] : smartStop.findings),
      ...successors.findings,
      ...volumes.findings,
      ...updates.findings,
      ...(modeOf(config()).hasServer ? retention.findings : []),
      ...features.findings,
      ...reachability.findings,
      ...storageWatch.findings,
      ...tracker.findings,
      ...recloneGuard.findings,
      ...dataCheck.findings,
      ...containment.findings,
      ...checkCrashWait(driver.state, selfId, config().crashRecoveryTimeoutMs, network.isAuthenticated()).map((shown) =>
        findingOf({ cannotHandOverWal: true }, shown),
      ),
      ...checkLagLimit({ state: driver.state, selfId, gossip: gossipTable.gossip }, lagLimits(config())),
      ...checkLapses(serverStatus.observation?.lapses),
      ...checkAgentBlocks(loop.worstBlockMs, driver.state.leaseMs),
      ...checkLeaseWait(config()),
      ...checkLatency(driver.state, roundTripMs),
      ...(hasPriorityTag ? [] : checkDefaultPriority(driver.state, selfId)),
    ],
    // These find the damage and the hangs that make a node's copy of the data unsound.
    areFactsStale: () => stalls.part.isFailing || storageWatch.part.isFailing || features.areFactsStale,
    // A login to a closed port would only repeat that finding, after a long wait.
    peers: () =>
      (reachability.read((ports) => ports.servers.filter(({ id }) => !ports.isClosed(id))) ?? []).map((member) => ({
        member,
        hbaRevision: gossipTable.gossip.get(member.id)?.gossip.readiness?.hbaRevision ?? 0,
      })),
    upstream: () => {
      const { standby } = driver.state;
      if (standby === undefined) return null;
      const archive = network.isAuthenticated() ? archiveRequest(standby, selfId, serverStatus.observation) : null;
      return { dsn: standby.upstream.dsn, archive };
    },
    transition: () => {
      const { state } = driver;
      return state.phase.kind !== "steady" || state.handover !== null || isReleased(state);
    },
    awaitsStandbys: () => driver.state.phase.kind === "granted" && isMarked(driver.state),
    serverStopped: () => serverStatus.leaving || serverStatus.serverGone,
  };
}

/** The text omits the measured time, because every change in it would be gossiped as news. */
export function checkLatency({ members, leaseMs }: ControlState, roundTripMs: RoundTrip): Finding[] {
  const limitMs = maxRoundTripMs(leaseMs);
  const fix = "Raise pg_replica.failover_timeout_ms to at least four times the round-trip time.";
  return members
    .filter(({ id }) => (roundTripMs(id) ?? 0) > limitMs)
    .map(({ name }) =>
      warning(
        "latency",
        name,
        `the round trip to ${name} exceeds ${Math.round(limitMs)} ms, a quarter of the lease`,
        fix,
      ),
    );
}

/** For an untagged node. Patroni's default is 1, so a migrated tag such as 2 was meant to prefer its node. */
export function checkDefaultPriority(state: ControlState, selfId: NodeId): Finding[] {
  const self = memberById(state, selfId);
  if (!isElectable(self)) return [];
  const priority = self.tags.failoverPriority;
  const outranked = state.members
    .filter(
      (member) => isElectable(member) && member.tags.failoverPriority > 0 && member.tags.failoverPriority < priority,
    )
    .map(({ name, tags }) => `${name} (${tags.failoverPriority})`);
  if (outranked.length === 0) return [];
  const problem = `failover_priority is not set, and its default of ${priority} outranks ${outranked.join(", ")}`;
  return [
    warning("priority", "pg_replica.tags", problem, "Set failover_priority in pg_replica.tags on every data node."),
  ];
}
