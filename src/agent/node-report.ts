/** What a node reports about itself: its view for users, and its gossip for peers. `view.ts` gives both their form. */

import { withPlannedWork } from "../control/diagnosis/planned.js";
import { electionFacts, type ViewWithFacts } from "../control/diagnosis/rehearsal.js";
import { currentHolder } from "../control/state/queries.js";
import { staleFacts } from "../control/values/node-facts.js";
import type { NodeView } from "../control/view/node-view.js";
import type { Millis } from "../raft/types.js";
import type { Transport } from "../transport/types.js";
import type { AttachedServer } from "./attached-server.js";
import type { ConfigContext } from "./config/applier.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import type { ReadBarrier } from "./consensus/read-barrier.js";
import type { NodeContext } from "./context.js";
import type { Network } from "./environment.js";
import type { ExitNotice } from "./failover/exit-notice.js";
import type { Upstream } from "./failover/follow.js";
import type { LastCommit } from "./failover/last-commit.js";
import type { LeaderLoop } from "./failover/leader-loop.js";
import type { Reconciler } from "./failover/reconciler.js";
import type { WalBoundReporter } from "./failover/wal-bound.js";
import type { BlockedAgent } from "./generation/blocked-agent.js";
import type { StartBlocker } from "./generation/start-blocker.js";
import type { OptionalComponents } from "./optional-components.js";
import type { GossipTable } from "./peers/gossip.js";
import type { QuorumStatus } from "./peers/quorum-status.js";
import type { Router } from "./router.js";
import type { RunningFeatures } from "./running-features.js";
import type { LoopLag } from "./runtime/loop-lag.js";
import type { HealthMonitor } from "./server/health.js";
import type { LeaseKeeper } from "./server/lease.js";
import type { NodeRecord } from "./server/node-record.js";
import type { RestartInPlace } from "./server/restart-in-place.js";
import type { Shutdown } from "./server/shutdown.js";
import type { SlotKeeper } from "./server/slots.js";
import type { ServerStatus } from "./server/status.js";
import type { VolumeMonitor } from "./server/volumes.js";
import type { NodeTasks } from "./steps/node-tasks.js";
import { buildGossip, buildView, type ViewSources } from "./view.js";

interface NodeReportOptions extends NodeContext {
  readonly agent: { readonly isStopping: boolean; readonly rejoinPercent: number | null };
  readonly startedAtMs: number;
  readonly loop: LoopLag;
  readonly network: Network;
  readonly transport: Transport;
  readonly driver: RaftDriver;
  readonly readBarrier: ReadBarrier;
  readonly gossipTable: GossipTable;
  readonly quorumStatus: QuorumStatus;
  readonly router: Router;
  readonly serverStatus: ServerStatus;
  readonly record: NodeRecord;
  readonly lease: LeaseKeeper;
  readonly unfit: () => string | null;
  readonly volumes: VolumeMonitor;
  readonly health: HealthMonitor;
  readonly slots: SlotKeeper;
  readonly upstream: Upstream;
  readonly features: RunningFeatures;
  readonly leader: LeaderLoop;
  readonly exitNotice: ExitNotice;
  readonly lastCommit: LastCommit;
  readonly walBound: WalBoundReporter;
  readonly reconciler: Reconciler;
  readonly shutdown: Shutdown;
  readonly inPlace: RestartInPlace;
  readonly optional: OptionalComponents;
  readonly tasks: NodeTasks;
  readonly startBlocker: StartBlocker;
  readonly blockedAgent: BlockedAgent;
  readonly stalledAtMs: () => number;
  // These change when the agent detaches its server.
  readonly attached: () => AttachedServer | null;
  readonly configuration: () => ConfigContext["configuration"];
}

export class NodeReport {
  readonly #node: NodeReportOptions;
  /** The last results of the readiness checks that could be read. */
  #lastChecked: ViewSources["checked"] = {};

  constructor(node: NodeReportOptions) {
    this.#node = node;
  }

  view(): ViewWithFacts {
    const sources = this.#viewSources();
    return {
      ...withPlannedWork(buildView(sources), sources),
      election: electionFacts(sources.state, sources.gossip, sources.nowMs),
    };
  }

  coreView(): NodeView {
    return buildView({ ...this.#viewSources(), features: undefined });
  }

  /** The view's `self.mayBeOutdated`. */
  get mayBeOutdated(): boolean {
    const { startBlocker, gossipTable, readBarrier, serverStatus } = this.#node;
    const isUnconfirmed = gossipTable.isNew && !readBarrier.caughtUp;
    return startBlocker.mayBeOutdated || (isUnconfirmed && serverStatus.observation?.inRecovery === true);
  }

  sendGossip(): void {
    const node = this.#node;
    node.features.beforeGossip();
    const gossip = Object.assign(
      buildGossip(this.#viewSources()),
      { failoverDelayMs: this.#failoverDelayMs() },
      node.inPlace.gossip(),
      node.optional.retention.read(({ lacksWal }) => lacksWal) !== false && { lacksRetainedWal: true },
      node.leader.gossip(),
      node.walBound.gossip(),
      node.lastCommit.gossip(),
      node.reconciler.walTaker.gossip(),
      node.optional.reachability.evidence((reachability) => reachability.gossip()),
      node.volumes.gossip(),
      node.optional.collations.evidence((collations) => collations.gossip()),
      node.optional.successors.read((successors) => successors.gossip()),
    );
    node.router.sendGossip(Object.assign(gossip, node.health.gossip()));
  }

  /** Nobody should wait for a primary whose own agent knows that it has exited, restarted as a standby or hung. */
  #failoverDelayMs(): Millis {
    const { config, state, selfId, serverStatus, health } = this.#node;
    const isPrimary = state().phase.kind === "steady" && currentHolder(state()) === selfId;
    const hasFailed = () =>
      serverStatus.serverGone || serverStatus.observation?.inRecovery === true || health.unfit() !== null;
    return isPrimary && hasFailed() ? 0 : config().failoverDelayMs;
  }

  /** While the checks are failing, what they have found against this node stands, and what they have found against others does not. */
  #checked(): ViewSources["checked"] {
    const { optional, reconciler } = this.#node;
    this.#lastChecked = optional.readiness.read(({ current }) => current) ?? this.#lastChecked;
    if (!optional.readiness.part.isFailing) return this.#lastChecked;
    const { readiness, facts } = this.#lastChecked;
    const findings = [...optional.readiness.part.findings, ...reconciler.recloneGuard.findings];
    return {
      readiness: { findings, hbaRevision: readiness?.hbaRevision ?? 0 },
      facts: staleFacts(facts),
    };
  }

  #configStatus(): ViewSources["configStatus"] {
    const { optional, configuration } = this.#node;
    const status = configuration() === null ? undefined : optional.applier.read(({ status }) => status);
    return status && { ...status, digest: optional.drift.read(({ digest }) => digest) ?? "" };
  }

  #viewSources(): ViewSources {
    const node = this.#node;
    const { retention, restartSchedule, updates } = node.optional;
    const attached = node.attached();
    return {
      mayBeOutdated: this.mayBeOutdated,
      held: node.blockedAgent.gossip(),
      config: node.config(),
      selfId: node.selfId,
      raft: node.driver.status(),
      state: node.state(),
      gossip: node.gossipTable.gossip,
      // Outdated data has no position.
      observation: node.startBlocker.isOutdated ? null : node.serverStatus.observation,
      upstream: node.upstream.name,
      tracking: node.reconciler.tracker.status,
      lineage: node.record,
      checked: this.#checked(),
      configStatus: this.#configStatus(),
      oldestLsn: attached && node.slots.oldestLsn,
      slots: retention.read(({ uncarried }) => uncarried) ?? node.slots.found,
      serverGone: node.serverStatus.serverGone,
      removed: node.quorumStatus.isRemoved,
      leaving: node.serverStatus.leaving,
      stopping: node.agent.isStopping,
      stopsFor: node.shutdown.stopsFor,
      shutdownAdvancedAtMs: node.shutdown.advancedAtMs,
      restartWaitMs: node.inPlace.waitMs(),
      scheduledRestart: restartSchedule.read(({ current }) => current) ?? null,
      replacedPrograms: updates.read(({ replaced }) => replaced) ?? [],
      rejoining: node.serverStatus.rejoining,
      rejoinGivenUp: node.reconciler.wasRejoinGivenUp,
      wantsCopy: node.reconciler.recloneGuard.wantsCopy,
      isReceiverStuck: node.optional.stalls.read(({ isReceiverStuck }) => isReceiverStuck) === true,
      rejoinPercent: node.agent.rejoinPercent,
      waitingFor: node.leader.waitingFor,
      commitsWait: node.leader.commitsWait,
      switchover: node.reconciler.switchover.progress,
      promotionWait: node.reconciler.promotionWait,
      task: node.tasks.progress,
      features: node.features,
      lease: { token: node.lease.token, remainingMs: node.lease.remainingMs(), open: node.lease.open },
      leaderSeenAgoMs: node.quorumStatus.leaderSeenAgoMs,
      uncommittedForMs: node.driver.uncommittedForMs,
      hasSeenLeader: node.quorumStatus.hasSeenLeader,
      loopAgeMs: node.clock.now() - Math.max(node.stalledAtMs(), node.reconciler.progressAtMs),
      loopLagMs: node.loop.worstLagMs,
      longestStallMs: node.loop.longestStallMs,
      unfit: node.lease.token === null ? null : (node.unfit() ?? node.health.unresponsive()),
      incomplete: node.volumes.isIncomplete,
      walSpace: attached && node.health.walSpace,
      certificateEndMs: node.network.certificateEndMs(),
      exitNotice: node.exitNotice,
      connectionFailure: (id) => node.transport.failure(id),
      credentialsDiffer: (id) => node.transport.credentialsDiffer(id),
      startedAgoMs: node.clock.now() - node.startedAtMs,
      nowMs: node.clock.now(),
      wallMs: node.clock.wallMs(),
    };
  }
}
