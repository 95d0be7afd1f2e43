/** What the handlers of commands may use of a running node. */

import type { ViewWithFacts } from "../../control/diagnosis/rehearsal.js";
import { isStranded } from "../../control/failover/quorum/set-change.js";
import { damagedSourceFinding } from "../../control/server/last-copy.js";
import { unchecked } from "../../control/values/findings.js";
import { damageAcceptedFile } from "../../postgres/state-files.js";
import type { LocalServer } from "../../postgres/types.js";
import type { AttachedServer } from "../attached-server.js";
import type { ConfigContext } from "../config/applier.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { ReadBarrier } from "../consensus/read-barrier.js";
import type { StateCheck } from "../consensus/state-check.js";
import type { NodeContext } from "../context.js";
import type { Environment, Network } from "../environment.js";
import type { Reconciler } from "../failover/reconciler.js";
import type { OptionalComponents } from "../optional-components.js";
import type { GossipTable } from "../peers/gossip.js";
import { askMember } from "../peers/rpc.js";
import type { CommandContext } from "../requests/context.js";
import type { RunningFeatures } from "../running-features.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { ReadinessMonitor } from "../server/readiness.js";
import type { RestartInPlace } from "../server/restart-in-place.js";
import type { RestartSchedule } from "../server/restart-schedule.js";
import type { ServerStatus } from "../server/status.js";
import type { NodeTasks } from "../steps/node-tasks.js";
import type { CommandTarget } from "./dispatch.js";
import { isPrimaryHealthy, isPrimaryStranded } from "./primary-health.js";

type TargetEnvironment = Pick<Environment, "host" | "containment" | "access" | "postmaster" | "store">;

interface TargetOptions {
  readonly network: Network;
  readonly driver: RaftDriver;
  readonly readBarrier: ReadBarrier;
  readonly stateCheck: StateCheck;
  readonly gossipTable: GossipTable;
  readonly optional: OptionalComponents;
  readonly serverStatus: ServerStatus;
  readonly isServerUp: () => boolean;
  readonly lease: LeaseKeeper;
  readonly features: RunningFeatures;
  readonly reconciler: Reconciler;
  readonly inPlace: RestartInPlace;
  readonly restartSchedule: RestartSchedule;
  readonly tasks: NodeTasks;
  readonly view: () => ViewWithFacts;
  // These change when the agent detaches its server, which can happen while a command is running.
  readonly server: () => LocalServer;
  readonly attached: () => AttachedServer | null;
  readonly configuration: () => ConfigContext["configuration"];
  readonly readiness: () => ReadinessMonitor;
  readonly restartProbes: () => Environment["restartProbes"];
}

export function commandTarget(env: TargetEnvironment, context: NodeContext, options: TargetOptions): CommandTarget {
  const { network, driver, readBarrier, gossipTable, isServerUp, features, tasks } = options;
  const fixed = { ...context, network, driver, readBarrier, gossipTable, isServerUp, features, tasks };
  const node = {
    ...fixed,
    host: env.host,
    get server() {
      return options.server();
    },
    get attached() {
      return options.attached();
    },
    get configuration() {
      return options.configuration();
    },
    get readiness() {
      return options.readiness();
    },
  };
  return { node, context: () => commandContext(env, context, options) };
}

function commandContext(env: TargetEnvironment, context: NodeContext, node: TargetOptions): CommandContext {
  const { clock, log, selfId, state, leaseMs, submit, gossip } = context;
  const { driver, lease, gossipTable, view } = node;
  const damagedSource = async () => {
    const isUndecided = node.serverStatus.rejoining && (await env.store.readFile(damageAcceptedFile)) === null;
    return isUndecided ? ((await env.store.readLifecycle()).damagedSource ?? null) : null;
  };
  return {
    clock,
    view,
    state,
    isCatchingUp: () => gossipTable.isNew && !node.readBarrier.caughtUp,
    confirmState: () => node.stateCheck.confirm(),
    primaryHealthy: () => isPrimaryHealthy({ clock, selfId, leaseMs, driver, lease, gossipTable }),
    primaryStranded: () =>
      isPrimaryStranded(clock, () => isStranded({ state: state(), gossip, now: clock.now() }), leaseMs()),
    submit,
    refusalOf: (proposed) => driver.refusalOf(proposed),
    voters: () => driver.status().config.voters,
    isAlive: (id) => gossipTable.mayLive(id),
    selfId,
    rejoining: () => node.serverStatus.rejoining,
    whyNotClonable: (source) => node.network.whyNotClonable(source.dsn),
    whyNoRepository: env.access.whyNoRepository,
    restartServer: () => {
      log.info("a restart of this server was requested");
      node.reconciler.restartServer();
    },
    drainForRestart: (drain, stop, check) => node.reconciler.switchover.drainForRestart(drain, stop, check),
    inPlace: node.inPlace,
    restartSchedule: node.restartSchedule,
    restartProbes: node.restartProbes(),
    replacedPrograms: async () =>
      (await node.optional.updates.run((updates) => updates.check().then(() => updates.replaced))) ?? [],
    reloadServer: () => env.postmaster.reload(),
    inspect: (text) => node.server().inspect(text),
    recloneServer: (source) => {
      log.info("an operator asked for a re-clone of this server");
      node.reconciler.recloneServer(source);
    },
    damagedSource,
    acceptDamage: () => env.store.writeFile(damageAcceptedFile, ""),
    checkReadiness: async (loginsTo) => {
      const damaged = await damagedSource();
      if (damaged !== null) return [damagedSourceFinding(damaged, context.selfName)];
      const startedAtMs = clock.now();
      const { files, drift, retention, reachability, storageWatch, updates, readiness } = node.optional;
      await Promise.all([
        files.run((keeper) => keeper.check()),
        drift.run((monitor) => monitor.check()),
        retention.run((slots) => slots.refresh()),
        reachability.run((ports) => ports.check(loginsTo)),
        storageWatch.run((watch) => watch.check()),
        updates.run((monitor) => monitor.check()),
        loginsTo?.length === 0 ? null : node.features.check(loginsTo === undefined),
      ]);
      const findings = await readiness.run((monitor) => monitor.check(loginsTo, startedAtMs));
      return (
        findings ?? [
          ...env.containment.findings,
          ...node.reconciler.recloneGuard.findings,
          unchecked("the readiness checks are suspended"),
        ]
      );
    },
    askMember: (member, name, memberArgs) => askMember(node.network, member, name, memberArgs),
  };
}
