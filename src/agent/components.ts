/** The components of a running node, and how they are connected. */

import type { AgentConfig } from "../control/config/agent-config.js";
import { bracketed } from "../control/diagnosis/view.js";
import { lacksRetained } from "../control/failover/full-volume.js";
import { leaseTimings, maxRoundTripMs } from "../control/failover/lease.js";
import { isMissed } from "../control/membership/missed.js";
import type { HeardGossip } from "../control/peers/heard.js";
import type { ControlState } from "../control/state/control-state.js";
import type { CommandBody, Outcome } from "../control/state/entries.js";
import type { Verdict } from "../lifecycle/verdict.js";
import type { LocalServer } from "../postgres/types.js";
import { createRaftNode } from "../raft/index.js";
import type { Millis, NodeId } from "../raft/types.js";
import type { NodeState } from "../storage/types.js";
import type { Transport } from "../transport/types.js";
import type { CommandTarget } from "./api/dispatch.js";
import { commandTarget } from "./api/target.js";
import { type AttachedServer, attachedServer } from "./attached-server.js";
import { ScheduledSwitchovers } from "./commands/schedule.js";
import type { ConfigContext } from "./config/applier.js";
import type { ChangedSettings } from "./config/changed-settings.js";
import { earlyElection } from "./consensus/early-election.js";
import { Proposer } from "./consensus/proposer.js";
import { RaftDriver } from "./consensus/raft-driver.js";
import { raftSettings, reconnectDelays, tickIntervalMs } from "./consensus/raft-settings.js";
import { ReadBarrier } from "./consensus/read-barrier.js";
import { StateCheck } from "./consensus/state-check.js";
import { controlMachine } from "./consensus/state-machine.js";
import { type NodeContext, withServer } from "./context.js";
import type { AgentHandle, Environment, Network, Postmaster } from "./environment.js";
import { describeWithHint } from "./errors.js";
import { ExitNotice } from "./failover/exit-notice.js";
import { Upstream } from "./failover/follow.js";
import { LastCommit } from "./failover/last-commit.js";
import { LeaderLoop } from "./failover/leader-loop.js";
import type { Reconciler } from "./failover/reconciler.js";
import { WalBoundReporter } from "./failover/wal-bound.js";
import { BlockedAgent } from "./generation/blocked-agent.js";
import { Staging } from "./generation/staging.js";
import { StartBlocker } from "./generation/start-blocker.js";
import { Jobs } from "./jobs.js";
import type { Identity } from "./membership/bootstrap.js";
import { MemberKeeper } from "./membership/member-record.js";
import { type Claim, SplitBrainDetector } from "./membership/split-brain.js";
import { NodeReport } from "./node-report.js";
import { OperationRunner } from "./operations/runner.js";
import { type OptionalComponents, optionalComponents } from "./optional-components.js";
import { GossipTable } from "./peers/gossip.js";
import { Latency } from "./peers/latency.js";
import { Outbox } from "./peers/outbox.js";
import { acceptPeer, PeerList } from "./peers/peer-list.js";
import { QuorumStatus } from "./peers/quorum-status.js";
import { Reachability } from "./peers/reachability.js";
import { ReturnCalls } from "./peers/return-calls.js";
import { askMember } from "./peers/rpc.js";
import { answerRpc, type RpcServerContext, rpcContext } from "./peers/rpc-server.js";
import { readinessInputs } from "./readiness-inputs.js";
import { createReconciler } from "./reconciler-steps.js";
import type { Args } from "./requests/context.js";
import { Retention } from "./retention/retention.js";
import { Router } from "./router.js";
import { RunningFeatures } from "./running-features.js";
import type { Clock } from "./runtime/clock.js";
import type { Logger } from "./runtime/logger.js";
import { LoopLag } from "./runtime/loop-lag.js";
import { modeOf, type VoteOnlyPurpose } from "./runtime/mode.js";
import { Scheduler } from "./runtime/scheduler.js";
import { ConnectionHold } from "./server/connection-hold.js";
import type { DataCheck } from "./server/data-check.js";
import { HealthMonitor } from "./server/health.js";
import type { HistoryNotes } from "./server/history-notes.js";
import { Hooks, serverCondition } from "./server/hooks.js";
import { LeaseKeeper } from "./server/lease.js";
import { ServerMonitor } from "./server/monitor.js";
import { NodeRecord } from "./server/node-record.js";
import { ReadinessMonitor } from "./server/readiness.js";
import { RestartInPlace } from "./server/restart-in-place.js";
import { RestartSchedule } from "./server/restart-schedule.js";
import { Shutdown } from "./server/shutdown.js";
import { SlotKeeper } from "./server/slots.js";
import { initialServerStatus, type ServerStatus, whyUnfit } from "./server/status.js";
import { StorageWatch } from "./server/storage-watch.js";
import { VolumeMonitor } from "./server/volumes.js";
import { NodeTasks } from "./steps/node-tasks.js";
import { UpdateMonitor } from "./updates/monitor.js";

export interface PersistedState {
  readonly identity: Identity;
  readonly nodeState: NodeState;
  readonly bootId: string;
  readonly rejoinGivenUp: string;
  readonly hasRecloneFailed: boolean;
}

/** The agent process that owns the components. */
export interface Owner extends AgentHandle {
  readonly changed: ChangedSettings;
  readonly notes: HistoryNotes;
  readonly rejoinPercent: number | null;
  /** True once the server or the agent is shutting down. */
  readonly isStopping: boolean;
  readonly isEnding: boolean;
  /** Returns the verdict to `prepare`, and exits. */
  conclude(verdict: Verdict): void;
  fail(problem: string, cause: unknown): void;
  /** Another cluster with the same data has replaced this one. */
  superseded(why: string): void;
}

/**
 * Builds the components in order, and gives each the earlier ones that it uses. A component reaches a later one only through a
 * function written here: an event such as `onIncomplete`, or a question such as `unfit`. No constructor may call one.
 */
export class Components {
  readonly clock: Clock;
  readonly network: Network;
  server: LocalServer;
  readonly postmaster: Postmaster;
  restartProbes: Environment["restartProbes"];
  readonly identity: Identity;
  readonly nodeState: NodeState;
  readonly selfId: NodeId;
  readonly selfName: string;
  readonly log: Logger;
  readonly config: () => AgentConfig;
  readonly loop: LoopLag;
  readonly periodic: Scheduler;
  readonly driver: RaftDriver;
  readonly transport: Transport;
  readonly gossipTable: GossipTable;
  readonly gossip: HeardGossip;
  readonly readBarrier: ReadBarrier;
  readonly stateCheck: StateCheck;
  readonly latency: Latency;
  readonly proposer: Proposer;
  readiness: ReadinessMonitor;
  readonly outbox: Outbox;
  readonly router: Router;
  readonly returnCalls: ReturnCalls;
  readonly reachability: Reachability;
  readonly storageWatch: StorageWatch;
  readonly quorumStatus: QuorumStatus;
  readonly leader: LeaderLoop;
  readonly serverStatus: ServerStatus;
  readonly record: NodeRecord;
  readonly upstream: Upstream;
  readonly lease: LeaseKeeper;
  readonly shutdown: Shutdown;
  readonly hooks: Hooks;
  readonly features: RunningFeatures;
  readonly connectionHold: ConnectionHold;
  readonly reconciler: Reconciler;
  readonly dataCheck: DataCheck;
  readonly exitNotice: ExitNotice;
  readonly lastCommit: LastCommit;
  readonly walBound: WalBoundReporter;
  readonly inPlace: RestartInPlace;
  readonly restartSchedule: RestartSchedule;
  readonly operations: OperationRunner;
  readonly updates: UpdateMonitor;
  readonly tasks: NodeTasks;
  readonly startBlocker: StartBlocker;
  readonly staging: Staging;
  readonly blockedAgent: BlockedAgent;
  readonly health: HealthMonitor;
  readonly volumes: VolumeMonitor;
  readonly slots: SlotKeeper;
  readonly retention: Retention;
  readonly members: MemberKeeper;
  configuration: ConfigContext["configuration"];
  /** Null without a server. */
  attached: AttachedServer | null;
  readonly seekLeader: () => void;
  readonly #agent: Owner;
  readonly #env: Environment;
  readonly startedAtMs: number;
  readonly jobs: Jobs;
  readonly context: NodeContext;
  readonly commandTarget: CommandTarget;
  readonly peers: PeerList;
  readonly report: NodeReport;
  readonly notes: HistoryNotes;
  readonly switchovers: ScheduledSwitchovers;
  /** The core calls the components that these contain only through them. */
  readonly optional: OptionalComponents;

  constructor(agent: Owner, env: Environment, past: PersistedState) {
    const { log, config, changed } = agent;
    const { clock, store, postmaster, link, access, dataDirectory, randomUuid, containment } = env;
    const { identity, nodeState, bootId, rejoinGivenUp, hasRecloneFailed } = past;
    const { state, leaseMs, submit, sendGossip, isServerUp, unfit } = this;
    const { now } = clock;
    const selfId = identity.meta.raftId;
    const selfName = config().nodeId;
    const network: Network = {
      ...env.network,
      request: (...args) => containment.inCore(() => this.returnCalls.request(...args)),
    };
    const view = () => this.report.view();
    const call = (command: string, args: Args) => agent.command({ kind: "agent" }, command, args);
    this.#agent = agent;
    this.#env = env;
    this.selfId = selfId;
    this.selfName = selfName;
    this.log = log;
    this.config = config;
    this.clock = clock;
    this.network = network;
    this.postmaster = postmaster;
    this.identity = identity;
    this.nodeState = nodeState;
    this.server = env.server;
    this.restartProbes = env.restartProbes;
    this.configuration = env.configuration ?? null;
    this.startedAtMs = now();
    this.loop = new LoopLag((lagMs) => this.#noteLag(lagMs), now, this.clock.cpuMs);
    this.periodic = new Scheduler(now);
    this.notes = agent.notes;
    this.optional = optionalComponents(containment, this);
    const { optional } = this;

    // 1. Raft, and the connections to the other members
    this.driver = this.#createDriver(env.random);
    this.transport = this.#createTransport();
    this.gossipTable = new GossipTable(selfId, leaseMs, now);
    this.gossip = this.gossipTable.gossip;
    const { loop, periodic, driver, transport, gossipTable, gossip } = this;
    const context: NodeContext = { selfId, selfName, log, clock, gossip, config, state, leaseMs, submit, sendGossip };
    this.context = context;
    this.readBarrier = new ReadBarrier({
      leader: () => driver.status().leader,
      readIndex: () => driver.readIndex(),
      applied: () => driver.status().applied,
      now,
      timeoutMs: () => leaseMs() / 10,
    });
    this.latency = new Latency({ state, roundTripMs: (id) => transport.roundTripMs(id), log });
    this.outbox = new Outbox({
      selfId,
      transport,
      driver,
      onOwnMessage: (message) => this.router.receive(selfId, message),
    });
    const { readBarrier, latency, outbox } = this;
    this.seekLeader = earlyElection({ state, driver, readBarrier });
    this.stateCheck = new StateCheck({ clock, driver });
    this.proposer = new Proposer(env, selfName, driver, transport, () => latency.longestMs);
    this.returnCalls = new ReturnCalls({ clock, state, transport }, env, (request, peer) =>
      answerRpc(this.#rpcContext(), request, peer),
    );
    this.reachability = new Reachability({ ...context, network, transport, gossipTable, latency });
    this.quorumStatus = new QuorumStatus({ ...context, driver, gossipTable, store });
    // A new member cannot stream until its slot exists.
    this.peers = new PeerList({ ...context, transport, gossipTable, onPeersChanged: () => void this.slots.maintain() });
    const { stateCheck, quorumStatus } = this;
    const cluster = { network, transport, driver, readBarrier, gossipTable };

    // 2. The local server: its lease, its health and the WAL that it keeps
    const serverStatus = initialServerStatus(config());
    this.serverStatus = serverStatus;
    this.record = new NodeRecord({ nodeState, bootId, store });
    this.lease = new LeaseKeeper({ ...context, link, outbox, unfit });
    this.hooks = new Hooks({ ...context, runHook: env.runHook });
    this.volumes = new VolumeMonitor({
      ...context,
      volumeProbes: env.volumeProbes,
      loop,
      periodic,
      serverStatus,
      onIncomplete: () => this.members.keepRecord(),
    });
    const { record, lease, hooks, volumes } = this;
    this.members = new MemberKeeper({
      ...context,
      transport,
      identity,
      network,
      driver,
      readBarrier,
      changed,
      lease,
      serverStatus,
      volumes,
    });
    this.connectionHold = new ConnectionHold({ ...context, link, hooks });
    this.storageWatch = new StorageWatch({ clock, loop, store, postmaster, isServerUp });
    this.health = new HealthMonitor(
      withServer(env, { ...context, loop, postmaster, store, lease, driver, serverStatus, volumes }),
    );
    const { health } = this;
    this.slots = new SlotKeeper(
      withServer(env, { ...context, postmaster, gossipTable, health, readBarrier, record, serverStatus }),
    );
    const { slots } = this;
    const { archiveLeftovers } = env;
    this.retention = new Retention(
      withServer(env, { ...context, store, archiveLeftovers, slots, gossipTable, health, readBarrier, serverStatus }),
    );
    // No log entry says that the server is up, and a standby that finds no slot pauses before it tries again.
    const onServerReached = () => slots.maintainIfPromoted();
    const serverMonitor = new ServerMonitor(
      withServer(env, { ...context, lease, record, serverStatus, onServerReached, onStreaming: sendGossip }),
    );
    const shutdown = new Shutdown({ ...context, lease, link, store, postmaster, serverStatus });
    this.shutdown = shutdown;
    this.upstream = new Upstream(withServer(env, { ...context, hooks, network, gossipTable, record, serverMonitor }));
    const { retention, upstream } = this;
    const local = { serverStatus, lease, volumes, health, slots, retention, upstream };
    const configuration = () => this.configuration;
    const onStall = () => containment.inCore(() => this.reconciler.kick());
    this.attached = agent.hasServer
      ? attachedServer(env, context, {
          ...cluster,
          ...local,
          loop,
          hooks: this.hooks,
          isServerUp,
          configuration,
          rejoinGivenUp,
          onStall,
        })
      : null;

    // 3. The optional features, which a switchover asks to drain their clients
    this.features = new RunningFeatures(
      withServer(env, {
        ...context,
        access,
        network,
        periodic,
        driver,
        readBarrier,
        gossipTable,
        lease,
        serverStatus,
        isServerUp,
        view,
        startedAtMs: this.startedAtMs,
        switchoverProgress: () => this.reconciler.switchover.progress,
        runningFeatures: () => this.features.running,
        part: (name: string) => containment.part(name),
      }),
    );

    // 4. The two halves of a failover, and the delivery of their messages
    this.leader = new LeaderLoop({ ...context, driver, network, latency, outbox });
    this.exitNotice = new ExitNotice({ state, sendGossip });
    const standbyOffer = () => this.walBound.offer();
    this.lastCommit = new LastCommit({
      ...context,
      loop,
      driver,
      postmaster,
      network,
      outbox,
      lease,
      health,
      record,
      standbyOffer,
    });
    const { connectionHold, features, exitNotice } = this;
    const steps = createReconciler(env, context, {
      ...cluster,
      ...local,
      outbox,
      quorumStatus,
      record,
      unfit,
      hooks,
      connectionHold,
      exitNotice,
      serverMonitor,
      shutdown,
      rejoinGivenUp,
      hasRecloneFailed,
      poolers: features,
      stalls: optional.stalls,
      retention: {
        takeOver: (token, marker) => retention.takeOver(token, marker),
        // An error cancels the switchover, which could otherwise leave slots behind.
        beforeSwitchover: () => optional.retention.part.enter(() => retention.beforeSwitchover()),
      },
    });
    this.reconciler = steps.reconciler;
    this.dataCheck = steps.dataCheck;
    const { pledger } = this.reconciler;
    this.walBound = new WalBoundReporter(
      withServer(env, {
        ...context,
        postmaster,
        network,
        lease,
        record,
        volumes,
        serverStatus,
        serverMonitor,
        pledger,
      }),
    );
    const { leader, proposer, lastCommit, walBound, reconciler, returnCalls } = this;
    this.router = new Router({
      ...context,
      transport,
      gossipTable,
      connectionHold,
      leader,
      lease,
      proposer,
      lastCommit,
      reconciler,
      returnCalls,
    });

    // 5. Restarts and other operations
    this.inPlace = new RestartInPlace(
      withServer(env, { ...context, store, postmaster, driver, lease, record, serverStatus }),
    );
    const { inPlace } = this;
    this.restartSchedule = new RestartSchedule(
      { ...context, store, clock: optional.restartSchedule.part.clock },
      (request) => call("restart", { ...request, node: selfName }),
    );
    this.operations = new OperationRunner({ ...context, driver }, call);
    const preflight = (target: string | null, force: boolean) => call("preflight", { target, force });
    this.switchovers = new ScheduledSwitchovers({ clock, driver, submit, preflight, log });
    this.updates = new UpdateMonitor({
      clock,
      log,
      config,
      findUpdate: env.findUpdate,
      isServerUp,
      view,
      call,
      lacksRetained: (id) => lacksRetained({ state: context.state(), gossip: context.gossip }, id),
    });
    this.staging = new Staging({
      ...context,
      store,
      identity,
      dataDirectory,
      periodic,
      readBarrier,
      inPlace,
      record,
      runTask: (task) => this.tasks.runAfterwards(task),
    });
    this.startBlocker = new StartBlocker(
      withServer(env, { ...context, store, readBarrier, inPlace, record, serverStatus, reconciler }),
      (verdict) => agent.conclude(verdict),
    );
    const { staging, startBlocker } = this;
    this.tasks = new NodeTasks({ clock, log, state, runStepTask: env.runStepTask, staging });
    this.blockedAgent = new BlockedAgent({
      ...context,
      dataDirectory,
      randomUuid,
      driver,
      readBarrier,
      gossipTable,
      startBlocker,
      staging,
      inPlace,
      record,
      serverStatus,
      reconciler,
    });

    // 6. The findings of all of the above, and what calls them: the timers and the commands
    this.readiness = this.#createReadiness();
    const { startedAtMs, members, seekLeader, router, restartSchedule, tasks, blockedAgent } = this;
    const maintenance = { inPlace, restartSchedule, tasks, optional };
    const replaceable = { configuration, attached: () => this.attached, readiness: () => this.readiness };
    this.report = new NodeReport({
      ...context,
      ...cluster,
      ...local,
      ...maintenance,
      ...replaceable,
      agent,
      startedAtMs,
      loop,
      quorumStatus,
      router,
      record,
      unfit,
      features,
      leader,
      exitNotice,
      lastCommit,
      walBound,
      reconciler,
      shutdown,
      startBlocker,
      blockedAgent,
      stalledAtMs: () => this.jobs.stalledAtMs,
    });
    const raft = { driver, readBarrier, quorumStatus, members, seekLeader };
    const failover = { serverStatus, lease, health, slots, leader, lastCommit, walBound, reconciler, startBlocker };
    const events = {
      noteRole: () => this.noteRole(),
      sendPeriodicGossip: () => this.report.sendGossip(),
      onStateChanged: () => this.#stateChanged(),
    };
    this.jobs = new Jobs({ ...context, loop, periodic, optional, containment, ...raft, ...failover, ...events }, agent);
    this.commandTarget = commandTarget(env, context, {
      ...maintenance,
      ...replaceable,
      network,
      driver,
      readBarrier,
      stateCheck,
      gossipTable,
      serverStatus,
      isServerUp,
      lease,
      features,
      reconciler,
      view,
      server: () => this.server,
      restartProbes: () => this.restartProbes,
    });
  }

  #createReadiness(): ReadinessMonitor {
    const { selfId, log, clock, config, driver, network, transport, gossipTable, serverStatus } = this;
    const { features, volumes, optional, dataCheck } = this;
    const { tracker, recloneGuard } = this.reconciler;
    const reporters = { tracker, dataCheck, features, volumes, optional, containment: this.#env.containment };
    const sources = { selfId, config, driver, network, gossipTable, serverStatus, recloneGuard, ...reporters };
    const inputs = readinessInputs({ ...sources, loop: this.loop }, (id) => transport.roundTripMs(id));
    return new ReadinessMonitor({ ...inputs, probes: this.#env.probes, now: clock.now, log });
  }

  readonly state = (): ControlState => this.driver.state;

  /** The local setting applies until the cluster's is known. Constructors call this before `jobs` exists. */
  readonly leaseMs = (): number =>
    this.state().clusterId === "" ? (this.jobs?.timedForMs ?? this.config().failoverTimeoutMs) : this.state().leaseMs;

  readonly submit = (command: CommandBody): Promise<Outcome> =>
    this.#env.containment.inCore(() => this.proposer.submit(command));

  readonly isServerUp = (): boolean => {
    const { observation, leaving, serverGone } = this.serverStatus;
    return observation?.reachable === true && !leaving && !serverGone && !this.#agent.isStopping;
  };

  readonly sendGossip = (): void =>
    this.#env.containment.inCore(() => {
      this.report.sendGossip();
      this.leader.evaluate();
    });

  readonly unfit = (): string | null => whyUnfit(this.serverStatus, this.health);

  start(): void {
    const { votesOnly, isBlocked } = modeOf(this.config());
    if (votesOnly) this.reconciler.serverDied();
    this.jobs.start();
    this.#scheduleJobs();
    this.jobs.applied();
    if (isBlocked) void this.#serveHold();
  }

  #scheduleJobs(): void {
    const { driver, attached, volumes, staging, latency } = this;
    const agent = this.#agent;
    if (attached !== null) this.jobs.scheduleServerJobs(volumes, staging);
    const splitBrain = new SplitBrainDetector({
      state: this.state,
      isLeader: () => driver.status().role === "leader",
      peers: () => this.config().peers,
      view: () => this.report.coreView(),
      ask: async ({ name, host, port }) =>
        (await askMember(this.network, { name, address: `${bracketed(host)}:${port}` }, "view", {})) as Claim,
      stepDown: (why) => agent.superseded(why),
    });
    this.jobs.scheduleNodeJobs(splitBrain, latency);
  }

  #stateChanged(): void {
    this.peers.connect([]);
    this.lease.stateChanged();
    if (this.state().clusterId === "" && !modeOf(this.config()).votesOnly) this.members.keepRecord();
    this.features.stateChanged();
    this.connectionHold.stateChanged();
    this.slots.maintainIfPromoted();
    this.optional.archivePermit.run((permit) => permit.update());
    this.leader.evaluate();
    this.reconciler.stateChanged();
    this.optional.applier.run((applier) => applier.poll());
    this.tasks.stateChanged();
    this.startBlocker.poll();
    this.blockedAgent.stateChanged();
    this.optional.operations.run((runner) => runner.poll());
  }

  /** Call when the server has been told to reload its configuration. */
  reloaded(): void {
    const { readiness, applier, drift, nodeSaver, files } = this.optional;
    for (const contained of [readiness, applier, drift, nodeSaver, files])
      contained.read((component: { reloaded(): void }) => component.reloaded());
    if (!modeOf(this.config()).votesOnly) this.members.keepRecord();
    this.periodic.wake();
  }

  /** False if only a new agent is fit for `purpose`, for example because work on the old server has not ended. */
  canTake(purpose: VoteOnlyPurpose): boolean {
    const { reconciler, serverStatus, tasks, lease, postmaster } = this;
    if (reconciler.isActing || tasks.progress !== null || lease.token !== null) return false;
    return purpose === "rejoin" ? serverStatus.rejoining : !serverStatus.rejoining && postmaster.hasDataDirectory();
  }

  /** Forgets the exited server, so that this agent knows and reports no more about it than a new vote-only agent would. */
  detachServer(): void {
    this.server.close().catch(() => undefined);
    this.server = this.#env.server;
    this.attached = null;
    this.configuration = null;
    this.restartProbes = undefined;
    this.readiness = this.#createReadiness();
    for (const part of [this.reconciler, this.exitNotice, this.inPlace, this.volumes]) part.serverDetached();
    this.optional.restartSchedule.read((schedule) => schedule.serverDetached());
    if (modeOf(this.config()).isBlocked) {
      // The hold may rest on a peer's report of a generation that this node's log does not have yet.
      this.readBarrier.renew();
      void this.#serveHold();
    }
    this.jobs.applied();
    this.sendGossip();
  }

  async #serveHold(): Promise<void> {
    this.#agent.conclude(await this.blockedAgent.run());
  }

  /** True if the other nodes have no majority without this one, whose server exited at `sinceMs`. */
  isMissed(sinceMs: Millis): boolean {
    const { selfId, driver, gossipTable } = this;
    const isAlive = (id: NodeId) => gossipTable.isAlive(id);
    const { gossip } = gossipTable;
    return isMissed({ selfId, raft: driver.status().config, gossip, isAlive, sinceMs });
  }

  /** Passes the server's current condition to the hooks. */
  noteRole(): void {
    this.hooks.observe(serverCondition(this.lease, this.serverStatus, this.nodeState, this.gossipTable.isNew));
  }

  #createDriver(random: () => number): RaftDriver {
    const timings = leaseTimings(this.config().failoverTimeoutMs);
    const { storage } = this.identity;
    return new RaftDriver({
      clock: this.clock,
      node: createRaftNode({ id: this.selfId, ...raftSettings(timings), random, initial: storage.initial }),
      storage,
      machine: controlMachine,
      tickIntervalMs: tickIntervalMs(timings),
      compactEvery: this.#env.store.compactEvery,
      send: (message) => this.transport.sendRaft(message),
      refusalOf: (command) => this.features.refusalOf(command),
      onTick: (withinMs) => this.jobs.tick(withinMs),
      onApplied: () => this.jobs.applied(),
      onReadState: (readState) => {
        this.leader.roundConfirmed(readState);
        this.stateCheck.readConfirmed(readState);
        if (!this.readBarrier.confirmed(readState)) return;
        this.reconciler.kick();
        this.blockedAgent.stateChanged();
      },
      onFatal: (error) =>
        this.#agent.fail(`the control plane of this node cannot continue: ${describeWithHint(error)}`, error),
      idle: () => this.jobs.idle(),
    });
  }

  #createTransport(): Transport {
    const { clusterId, incarnation } = this.identity.meta;
    return this.network.createTransport({
      self: { clusterId, id: this.selfId, name: this.selfName, incarnation },
      listenAddresses: this.config().listenAddresses,
      port: this.config().raftPort,
      accepts: (peer, protocol) => acceptPeer(this.state(), peer, protocol),
      otherAddress: (id) => (this.quorumStatus.ledForMs > 0 ? null : this.peers.configuredAddress(id)),
      hasSuperseded: (other) => this.state().superseded.includes(other),
      ...reconnectDelays(leaseTimings(this.leaseMs())),
      maxRoundTripMs: () => maxRoundTripMs(this.leaseMs()),
      repeat: (everyMs, run) => this.periodic.every(everyMs, run),
      events: {
        onRaft: (message) => this.driver.step(message),
        onApp: (from, message) => this.router.receive(from, message),
        onStream: (to, request) => this.lastCommit.sender.stream(to, request),
        onRpc: (request, peer) => answerRpc(this.#rpcContext(), request, peer),
        onConnect: (peer) => {
          this.driver.reportReachable(peer);
          this.router.connected(peer);
          this.seekLeader();
        },
        onDisconnect: (peer) => this.driver.reportUnreachable(peer),
        onProblem: (text) => this.log.warning(text),
        onSuperseded: (why) => this.#agent.superseded(why),
      },
    });
  }

  #rpcContext(): RpcServerContext {
    return rpcContext(this.context, this.network, this.gossipTable, (...args) => this.#agent.command(...args));
  }

  #noteLag(lagMs: number): void {
    if (lagMs <= this.leaseMs() / 4) return;
    this.log.warning(
      `the agent's event loop stalled for ${lagMs} ms; check whether this machine is short of memory or CPU`,
    );
  }
}
