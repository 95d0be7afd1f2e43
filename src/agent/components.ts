/** A running node: its components, and the two events that drive them, the Raft driver's tick and a newly applied state. */

import { electionFacts, type ViewWithFacts } from "../control/api/rehearsal.js";
import { bracketed } from "../control/api/view.js";
import { describeError } from "../control/errors.js";
import { hasCaughtUp } from "../control/failover/durability/set-change.js";
import { leaseTimings, maxRoundTripMs } from "../control/failover/lease.js";
import { memberById } from "../control/membership/members.js";
import { isMissed } from "../control/membership/missed.js";
import type { HeardGossip } from "../control/peers/heard.js";
import { lacksVolume } from "../control/server/volumes/findings.js";
import type { AgentConfig, CommandBody, ControlState, Outcome } from "../control/types.js";
import { compareTokens, newerToken, parseToken } from "../control/values/token.js";
import type { LocalServer } from "../postgres/types.js";
import { createRaftNode } from "../raft/index.js";
import type { Millis, NodeId } from "../raft/types.js";
import type { NodeState } from "../storage/types.js";
import type { Transport } from "../transport/types.js";
import { buildGossip, buildView } from "./api/view.js";
import { ScheduledSwitchovers } from "./commands/schedule.js";
import { ConfigApplier, type ConfigContext } from "./config/applier.js";
import type { ChangedSettings } from "./config/changed-settings.js";
import { DatabaseKeeper } from "./config/database-keeper.js";
import { DriftMonitor } from "./config/drift-monitor.js";
import { FileKeeper } from "./config/file-keeper.js";
import { refusalOf } from "./consensus/command-gate.js";
import { Proposer } from "./consensus/proposer.js";
import { RaftDriver } from "./consensus/raft-driver.js";
import { raftSettings, reconnectDelays, tickIntervalMs } from "./consensus/raft-settings.js";
import { ReadBarrier } from "./consensus/read-barrier.js";
import { StateCheck } from "./consensus/state-check.js";
import { controlMachine } from "./consensus/state-machine.js";
import type { NodeContext } from "./context.js";
import type { AgentHandle, Environment, Network, Postmaster, StateStore } from "./environment.js";
import { divergedWalPruner } from "./failover/diverged-wal.js";
import { ExitNotice } from "./failover/exit-notice.js";
import { LastCommit } from "./failover/last-commit.js";
import { LeaderLoop } from "./failover/leader-loop.js";
import { passLeadership } from "./failover/leadership.js";
import { LeaseKeeper } from "./failover/lease.js";
import { Reconciler } from "./failover/reconciler.js";
import type { DrainParticipants } from "./features.js";
import { Held } from "./generation/held.js";
import { Hold } from "./generation/hold.js";
import { Staging } from "./generation/staging.js";
import type { Identity, KnownPeer } from "./membership/bootstrap.js";
import { MemberKeeper } from "./membership/member-record.js";
import { NodeSaver } from "./membership/node-saver.js";
import { type Claim, SplitBrainDetector } from "./membership/split-brain.js";
import { NodeTasks } from "./operations/node-tasks.js";
import { OperationRunner } from "./operations/runner.js";
import { GossipTable } from "./peers/gossip.js";
import { answerGuest, type GuestContext } from "./peers/guests.js";
import { Latency } from "./peers/latency.js";
import { acceptPeer } from "./peers/peer-check.js";
import { QuorumStatus } from "./peers/quorum-status.js";
import { Reachability } from "./peers/reachability.js";
import { ReturnCalls } from "./peers/return-calls.js";
import { Router } from "./peers/router.js";
import { askMember } from "./peers/rpc.js";
import { Retention } from "./retention/retention.js";
import { RunningFeatures } from "./running-features.js";
import type { Clock } from "./runtime/clock.js";
import { idleOf, isChangingPrimary } from "./runtime/idle.js";
import type { Logger } from "./runtime/logger.js";
import { Problems } from "./runtime/logger.js";
import { LoopLag } from "./runtime/loop-lag.js";
import { Scheduler } from "./runtime/scheduler.js";
import { ArchivePermit } from "./server/archive-permit.js";
import { ConnectionHold } from "./server/connection-hold.js";
import { HealthMonitor } from "./server/health.js";
import type { HistoryNotes } from "./server/history-notes.js";
import { Hooks } from "./server/hooks.js";
import { LastingHang } from "./server/lasting-hang.js";
import { ReadinessMonitor } from "./server/readiness.js";
import { readinessInputs } from "./server/readiness-inputs.js";
import { RestartInPlace } from "./server/restart-in-place.js";
import { RestartSchedule } from "./server/restart-schedule.js";
import { SlotKeeper } from "./server/slots.js";
import { SmartStop } from "./server/smart-stop.js";
import { StallMonitor } from "./server/stall-monitor.js";
import { StorageWatch } from "./server/storage-watch.js";
import { SuccessorKeeper } from "./server/successors.js";
import { VolumeMonitor } from "./server/volumes.js";

export type PersistedState = Pick<Components, "identity" | "nodeState" | "bootId" | "rejoinGivenUp" | "hasCopyFailed">;

/** The agent process that owns the components. */
export interface Owner extends AgentHandle {
  readonly changed: ChangedSettings;
  readonly notes: HistoryNotes;
  readonly rejoinPercent: number | null;
  /** True once the server or the agent is shutting down. */
  readonly isStopping: boolean;
  readonly isEnding: boolean;
  fail(problem: string): void;
  /** Another cluster with the same data has replaced this one. */
  superseded(why: string): void;
}

/** Each component receives this object and calls the others directly, though never from its constructor. */
export class Components implements NodeContext {
  readonly clock: Clock;
  readonly network: Network;
  readonly store: StateStore;
  readonly server: LocalServer;
  readonly postmaster: Postmaster;
  readonly link: Environment["link"];
  readonly runHook: Environment["runHook"];
  readonly host: Environment["host"];
  readonly restartProbes: Environment["restartProbes"];
  readonly identity: Identity;
  readonly nodeState: NodeState;
  readonly bootId: string;
  readonly rejoinGivenUp: string;
  readonly hasCopyFailed: boolean;
  readonly selfId: NodeId;
  readonly selfName: string;
  readonly log: Logger;
  readonly config: () => AgentConfig;
  readonly changed: ChangedSettings;
  readonly loop: LoopLag;
  readonly periodic: Scheduler;
  readonly driver: RaftDriver;
  readonly transport: Transport;
  readonly peerStatus: GossipTable;
  readonly gossip: HeardGossip;
  readonly readBarrier: ReadBarrier;
  readonly stateCheck: StateCheck;
  readonly latency: Latency;
  readonly proposer: Proposer;
  readonly readiness: ReadinessMonitor;
  readonly router: Router;
  readonly returnCalls: ReturnCalls;
  readonly reachability: Reachability;
  readonly storageWatch: StorageWatch;
  readonly quorumStatus: QuorumStatus;
  readonly leader: LeaderLoop;
  readonly lease: LeaseKeeper;
  readonly hooks: Hooks;
  readonly access: Environment["access"];
  readonly features: RunningFeatures;
  readonly poolers: DrainParticipants;
  readonly connectionHold: ConnectionHold;
  readonly reconciler: Reconciler;
  readonly exitNotice: ExitNotice;
  readonly lastCommit: LastCommit;
  readonly inPlace: RestartInPlace;
  readonly restartSchedule: RestartSchedule;
  readonly operations: OperationRunner;
  readonly runStepTask: Environment["runStepTask"];
  readonly tasks: NodeTasks;
  readonly dataDirectory: Environment["dataDirectory"];
  readonly randomUuid: Environment["randomUuid"];
  readonly hold: Hold;
  readonly staging: Staging;
  readonly held: Held;
  readonly health: HealthMonitor;
  readonly volumeProbes: Environment["volumeProbes"];
  readonly volumes: VolumeMonitor;
  readonly lastingHang: LastingHang;
  readonly smartStop: SmartStop;
  readonly slots: SlotKeeper;
  readonly successors: SuccessorKeeper;
  readonly archiveLeftovers: Environment["archiveLeftovers"];
  readonly retention: Retention;
  readonly archivePermit: ArchivePermit;
  readonly stalls: StallMonitor;
  readonly members: MemberKeeper;
  readonly saveNode: Environment["saveNode"];
  readonly nodeSaver: NodeSaver;
  readonly configuration: ConfigContext["configuration"];
  readonly applier: ConfigApplier;
  readonly drift: DriftMonitor;
  readonly files: FileKeeper;
  readonly database: DatabaseKeeper;
  readonly #agent: Owner;
  readonly startedAtMs: number;
  #tickedAtMs: number;
  #stalledAtMs = 0;
  #peersKey = "";
  #isStarted = false;
  /** True if the current tick started a lease renewal, whose quorum round replaces the heartbeat. */
  #renewalBegun = false;
  /** The lease duration from which the current intervals are derived. */
  #timedForMs: number;
  #stopLeaseJobs: Array<() => void> = [];

  constructor(agent: Owner, env: Environment, past: PersistedState) {
    const { log, config } = agent;
    const { now } = env.clock;
    const roundTripMs = (id: NodeId) => this.transport.roundTripMs(id);
    this.clock = env.clock;
    this.network = { ...env.network, request: (...args) => this.returnCalls.request(...args) };
    this.store = env.store;
    this.server = env.server;
    this.postmaster = env.postmaster;
    this.link = env.link;
    this.runHook = env.runHook;
    this.host = env.host;
    this.restartProbes = env.restartProbes;
    this.identity = past.identity;
    this.nodeState = past.nodeState;
    this.bootId = past.bootId;
    this.rejoinGivenUp = past.rejoinGivenUp;
    this.hasCopyFailed = past.hasCopyFailed;
    this.selfId = past.identity.meta.raftId;
    this.selfName = config().nodeId;
    this.log = log;
    this.config = config;
    this.changed = agent.changed;
    this.#agent = agent;
    this.startedAtMs = now();
    this.#tickedAtMs = now();
    this.#timedForMs = config().failoverTimeoutMs;
    this.loop = new LoopLag((lagMs) => this.#noteLag(lagMs), now);
    this.periodic = new Scheduler(now);
    this.driver = this.#createDriver(env.random);
    this.transport = this.#createTransport();
    this.peerStatus = new GossipTable(this.selfId, this.leaseMs, now);
    this.gossip = this.peerStatus.gossip;
    this.readBarrier = new ReadBarrier({
      leader: () => this.driver.status().leader,
      readIndex: () => this.driver.readIndex(),
      applied: () => this.driver.status().applied,
      now,
      patienceMs: () => this.leaseMs() / 10,
    });
    this.stateCheck = new StateCheck(this);
    this.latency = new Latency({ state: this.state, roundTripMs, log });
    this.proposer = new Proposer(env, this.selfName, this.driver, this.transport, () => this.latency.longestMs);
    this.router = new Router(this);
    this.returnCalls = new ReturnCalls(this, env, (request, peer) => answerGuest(this.#guestContext(), request, peer));
    this.reachability = new Reachability(this);
    this.storageWatch = new StorageWatch(this);
    this.quorumStatus = new QuorumStatus(this);
    this.leader = new LeaderLoop(this);
    this.lease = new LeaseKeeper(this);
    this.hooks = new Hooks(this);
    this.access = env.access;
    this.features = new RunningFeatures(this, (problem) => agent.fail(problem));
    this.poolers = this.features;
    this.connectionHold = new ConnectionHold(this);
    this.reconciler = new Reconciler(this);
    this.exitNotice = new ExitNotice(this);
    this.lastCommit = new LastCommit(this);
    this.inPlace = new RestartInPlace(this);
    this.restartSchedule = new RestartSchedule(this, (request) =>
      agent.command({ kind: "agent" }, "restart", { ...request, node: this.selfName }),
    );
    this.operations = new OperationRunner(this, (command, args) => agent.command({ kind: "agent" }, command, args));
    this.runStepTask = env.runStepTask;
    this.tasks = new NodeTasks(this);
    this.dataDirectory = env.dataDirectory;
    this.randomUuid = env.randomUuid;
    this.hold = new Hold(this, () => agent.terminate());
    this.staging = new Staging(this);
    this.held = new Held(this);
    this.health = new HealthMonitor(this);
    this.volumeProbes = env.volumeProbes;
    this.volumes = new VolumeMonitor(this);
    this.lastingHang = new LastingHang(this);
    this.smartStop = new SmartStop({
      log,
      isStopping: () => !this.reconciler.leaving && this.postmaster.isStopping(),
      countClients: () => this.server.countClients(),
      stopFast: () => this.postmaster.stop("fast"),
    });
    this.slots = new SlotKeeper(this);
    this.successors = new SuccessorKeeper(this);
    this.archiveLeftovers = env.archiveLeftovers;
    this.retention = new Retention(this);
    this.archivePermit = new ArchivePermit(this);
    this.stalls = new StallMonitor(this);
    this.members = new MemberKeeper(this);
    this.saveNode = env.saveNode;
    this.nodeSaver = new NodeSaver(this);
    this.configuration = env.configuration ?? null;
    this.applier = new ConfigApplier(this);
    this.drift = new DriftMonitor(this);
    this.files = new FileKeeper(this);
    this.database = new DatabaseKeeper(this);
    this.readiness = new ReadinessMonitor({ ...readinessInputs(this, roundTripMs), probes: env.probes, now, log });
  }

  readonly state = (): ControlState => this.driver.state;

  /** The local setting applies until the cluster's is known. */
  readonly leaseMs = (): number => (this.state().clusterId === "" ? this.#timedForMs : this.state().leaseMs);

  readonly submit = (command: CommandBody): Promise<Outcome> => {
    const outcome = this.proposer.submit(command);
    if (command.type === "release") this.leader.releaseProposed(command);
    return outcome;
  };

  readonly isServerUp = (): boolean => {
    const { observation, leaving, serverGone } = this.reconciler;
    return observation?.reachable === true && !leaving && !serverGone && !this.#agent.isStopping;
  };

  readonly announce = (): void => {
    this.#sendGossip();
    this.leader.evaluate();
  };

  start(): void {
    const { standsInFor } = this.config();
    if (standsInFor === "start" || standsInFor === "hold") this.reconciler.serverDied();
    this.#isStarted = true;
    this.driver.start();
    this.#scheduleLeaseJobs();
    this.#scheduleFixedJobs();
    this.#applied();
    if (standsInFor === "hold") void this.held.run().then(() => this.#endHeldAgent());
  }

  async #endHeldAgent(): Promise<void> {
    // The other held agents may be exiting too, and clients are waiting.
    await passLeadership(this.clock, this.driver, { selfId: this.selfId, primary: null, patienceMs: 100 });
    this.#agent.terminate();
  }

  view(): ViewWithFacts {
    const sources = this.#viewSources();
    return { ...buildView(sources), election: electionFacts(sources.state, sources.gossip, sources.nowMs) };
  }

  /** True if the other nodes have no majority without this one, whose server exited at `sinceMs`. */
  isMissed(sinceMs: Millis): boolean {
    const { selfId, driver, peerStatus } = this;
    const isAlive = (id: NodeId) => peerStatus.isAlive(id);
    const { gossip } = peerStatus;
    return isMissed({ selfId, raft: driver.status().config, gossip, isAlive, sinceMs });
  }

  /** Passes the server's current condition to the hooks. */
  noteRole(): void {
    const { lease, reconciler, peerStatus } = this;
    const { pointedAt, promotedUnder } = this.nodeState;
    const seen = reconciler.observation;
    this.hooks.observe({
      lease:
        lease.token !== null && lease.live && !reconciler.serverGone ? { token: lease.token, open: lease.open } : null,
      inRecovery: seen?.inRecovery ?? null,
      isServerGone: reconciler.serverGone,
      isAgentNew: peerStatus.isNew,
      wasStandby: () => compareTokens(parseToken(pointedAt), parseToken(promotedUnder)) > 0,
      lastToken: () =>
        newerToken(newerToken(parseToken(pointedAt), parseToken(promotedUnder)), seen?.markerToken ?? null),
    });
  }

  #tick(withinMs: number): void {
    this.loop.tick(withinMs);
    if (!this.#isStarted) return;
    this.#renewalBegun = false;
    const sinceMs = this.clock.now() - this.#tickedAtMs;
    this.#tickedAtMs += sinceMs;
    this.quorumStatus.look();
    this.noteRole();
    if (this.#votesOnly && this.quorumStatus.isDismissed) this.#agent.terminate();
    this.readBarrier.ask();
    this.leader.evaluate();
    // The first message of a failover ends an idle period, and would find most jobs due.
    this.periodic.setUrgent(isChangingPrimary(this.state(), this.gossip));
    this.periodic.tick(sinceMs);
    this.lease.renewIfLow();
  }

  #applied(): void {
    // Peers can deliver entries while the agent is still opening its ports.
    if (!this.#isStarted) return;
    this.#retime();
    this.connectPeers([]);
    this.lease.stateChanged();
    if (this.state().clusterId === "" && !this.#votesOnly) this.members.keepRecord();
    this.features.stateChanged();
    this.connectionHold.stateChanged();
    this.slots.maintainIfPromoted();
    this.archivePermit.update();
    this.leader.evaluate();
    this.reconciler.stateChanged();
    this.applier.poll();
    this.tasks.stateChanged();
    this.hold.poll();
    this.held.stateChanged();
    this.operations.poll();
  }

  get #votesOnly(): boolean {
    return this.config().standsInFor !== undefined;
  }

  #retime(): void {
    if (this.leaseMs() === this.#timedForMs || this.#agent.isEnding) return;
    this.#timedForMs = this.leaseMs();
    const timings = leaseTimings(this.#timedForMs);
    const { electionTimeoutMs, heartbeatIntervalMs } = timings;
    this.driver.retime({ electionTimeoutMs, heartbeatIntervalMs }, tickIntervalMs(timings));
    this.lease.renew();
    this.#scheduleLeaseJobs();
    this.log.info(`the lease is ${this.#timedForMs} ms`);
  }

  #scheduleLeaseJobs(): void {
    const timings = leaseTimings(this.#timedForMs);
    const probe = this.#withServer(() => this.health.probe());
    this.loop.tickMs = tickIntervalMs(timings);
    for (const stop of this.#stopLeaseJobs) stop();
    this.#stopLeaseJobs = [
      this.periodic.every(timings.renewEveryMs, () => {
        this.#renewalBegun = this.lease.renew();
      }),
      this.periodic.every(Math.max(50, timings.gossipEveryMs), () => {
        this.health.act();
        this.lastCommit.look();
        this.hold.poll();
        // Waiting for a stalled server is no reason to fail the liveness check.
        if (this.health.unresponsive() !== null) this.#stalledAtMs = this.clock.now();
        this.reconciler.regularKick();
        this.#sendGossip();
        if (this.state().phase.kind === "recruit") this.reconciler.pledger.repeatReport();
      }),
      this.periodic.every(timings.renewEveryMs, probe),
    ];
  }

  #scheduleFixedJobs(): void {
    const { periodic, clock, driver, submit, log } = this;
    const agent = this.#agent;
    const preflight = (target: string | null, force: boolean) =>
      agent.command({ kind: "agent" }, "preflight", { target, force });
    const switchovers = new ScheduledSwitchovers({ clock, driver, submit, preflight, log });
    const splitBrain = new SplitBrainDetector({
      state: this.state,
      isLeader: () => driver.status().role === "leader",
      peers: () => this.config().peers,
      view: () => this.view(),
      ask: async ({ name, host, port }) =>
        (await askMember(this.network, { name, address: `${bracketed(host)}:${port}` }, "view", {})) as Claim,
      stepDown: (why) => agent.superseded(why),
    });
    const onServer = (everyMs: number, job: () => void) => periodic.every(everyMs, this.#withServer(job));
    const routinelyOnServer = (everyMs: number, job: () => void) => periodic.routinely(everyMs, this.#withServer(job));
    onServer(1000, () => this.health.regularMeasure());
    onServer(1000, () => this.volumes.tick());
    onServer(250, () => this.applier.poll());
    routinelyOnServer(1000, () => this.drift.poll());
    routinelyOnServer(500, () => this.nodeSaver.tick());
    routinelyOnServer(1000, () => this.files.poll());
    onServer(1000, () => void this.database.poll());
    onServer(2000, () => this.smartStop.look());
    onServer(3000, () => this.slots.regularRound());
    onServer(1000, () => this.successors.tick());
    onServer(2000, () => this.retention.tick());
    onServer(2000, () => this.archivePermit.update());
    routinelyOnServer(2000, divergedWalPruner(this));
    onServer(1000, () => this.staging.poll());
    routinelyOnServer(3000, () => this.stalls.tick());
    periodic.every(500, () => switchovers.look());
    periodic.every(500, () => this.operations.poll());
    periodic.every(500, () => void agent.notes.flush(submit));
    periodic.every(1000, () => this.latency.check());
    periodic.routinely(1000, () => this.reachability.tick());
    periodic.routinely(1000, () => this.storageWatch.tick());
    periodic.every(1000, () => this.readiness.tick(periodic.isPaused));
    // Runs several times while the first primary after force-quorum waits out the old lease.
    periodic.every(1000, () => splitBrain.look());
    periodic.every(2000, () => {
      if (!this.#votesOnly) this.members.keepRecord();
      if (agent.hasServer) this.members.keepSettings();
    });
  }

  /** Skips `job` without a running server. Unreadable server files must not stop the agent, which a failover needs. */
  #withServer(job: () => void): () => void {
    const problems = new Problems(this.log, this.clock.now);
    return () => {
      try {
        if (this.#agent.hasServer && !this.reconciler.serverGone) job();
      } catch (error) {
        problems.tell(`could not check the local server: ${describeError(error)}`);
      }
    };
  }

  #createDriver(random: () => number): RaftDriver {
    const timings = leaseTimings(this.#timedForMs);
    const { storage } = this.identity;
    return new RaftDriver({
      clock: this.clock,
      node: createRaftNode({ id: this.selfId, ...raftSettings(timings), random, initial: storage.initial }),
      storage,
      machine: controlMachine,
      tickIntervalMs: tickIntervalMs(timings),
      compactEvery: this.store.compactEvery,
      send: (message) => this.transport.sendRaft(message),
      refusalOf: (command) => refusalOf(command, this.state(), this.selfId, this.transport.spoken()),
      onTick: (withinMs) => this.#tick(withinMs),
      onApplied: () => this.#applied(),
      onReadState: (readState) => {
        this.leader.roundConfirmed(readState);
        this.stateCheck.readConfirmed(readState);
        if (!this.readBarrier.confirmed(readState)) return;
        this.reconciler.kick();
        this.held.stateChanged();
      },
      onFatal: (error) => this.#agent.fail(`the control plane of this node cannot continue: ${describeError(error)}`),
      idle: () =>
        idleOf({
          state: this.state(),
          leaseMs: this.#timedForMs,
          role: this.driver.status().role,
          quietForMs: this.driver.quietForMs,
          isBusy: this.#agent.isStopping || !this.readBarrier.caughtUp,
          lease: {
            holds: this.lease.token !== null,
            begun: this.#renewalBegun,
            confirmedAgoMs: this.lease.confirmedAgoMs,
          },
        }),
    });
  }

  #createTransport(): Transport {
    const { clusterId, incarnation } = this.identity.meta;
    return this.network.createTransport({
      self: { clusterId, id: this.selfId, name: this.selfName, incarnation },
      listenAddresses: this.config().listenAddresses,
      port: this.config().raftPort,
      accepts: (peer) => acceptPeer(this.state().members, peer),
      otherAddress: (id) => (this.quorumStatus.ledForMs > 0 ? null : this.#configuredAddress(id)),
      hasSuperseded: (other) => this.state().superseded.includes(other),
      ...reconnectDelays(leaseTimings(this.leaseMs())),
      maxRoundTripMs: () => maxRoundTripMs(this.leaseMs()),
      repeat: (everyMs, run) => this.periodic.every(everyMs, run),
      events: {
        onRaft: (message) => this.driver.step(message),
        onApp: (from, message) => this.router.receive(from, message),
        onGuest: (request, peer) => answerGuest(this.#guestContext(), request, peer),
        onConnect: (peer) => {
          this.driver.reportReachable(peer);
          this.router.connected(peer);
        },
        onDisconnect: (peer) => this.driver.reportUnreachable(peer),
        onProblem: (text) => this.log.warning(text),
        onSuperseded: (why) => this.#agent.superseded(why),
      },
    });
  }

  #guestContext(): GuestContext {
    return {
      selfId: this.selfId,
      state: this.state(),
      isAuthenticated: this.network.isAuthenticated(),
      isAlive: (id) => this.peerStatus.isAlive(id),
      hasCaughtUp: (id) => hasCaughtUp({ state: this.state(), gossip: this.gossip, now: this.clock.now() }, id),
      lacksVolume: (id) => lacksVolume(this.gossip.get(id)?.gossip.readiness?.findings),
      mayLive: (id) => this.peerStatus.mayLive(id),
      submit: this.submit,
      command: (caller, name, args) => this.#agent.command(caller, name, args),
    };
  }

  connectPeers(known: readonly KnownPeer[]): void {
    const { members } = this.state();
    const peers = (members.length > 0 ? members : known)
      .filter((peer) => peer.id !== this.selfId)
      .map((peer) => ({ id: peer.id, address: peer.address }));
    const key = JSON.stringify(peers);
    if ((peers.length === 0 && members.length === 0) || key === this.#peersKey) return;
    this.#peersKey = key;
    this.transport.setPeers(peers);
    // A new member cannot stream until its slot exists.
    void this.slots.maintain();
    this.peerStatus.keepOnly(new Set(peers.map((peer) => peer.id)));
  }

  /**
   * Looks a member up in pg_replica.peers. If several members move at once, there is no leader to record their
   * addresses.
   */
  #configuredAddress(id: NodeId): string | null {
    const name = memberById(this.state(), id)?.name;
    const peer = this.config().peers.find((one) => one.name === name);
    return peer === undefined ? null : `${bracketed(peer.host)}:${peer.port}`;
  }

  #noteLag(lagMs: number): void {
    if (lagMs <= this.leaseMs() / 4) return;
    this.log.warning(
      `the agent's event loop stalled for ${lagMs} ms; check whether this machine is short of memory or CPU`,
    );
  }

  #sendGossip(): void {
    this.features.announced();
    const { promotionWait } = this.reconciler;
    const gossip = Object.assign(
      buildGossip(this.#viewSources()),
      this.lastCommit.gossip(),
      this.reachability.gossip(),
      this.volumes.gossip(),
      this.successors.gossip(),
    );
    this.router.sendGossip(Object.assign(gossip, this.health.gossip(), promotionWait && { promotionWait }));
  }

  #viewSources(): Parameters<typeof buildView>[0] {
    const { isOutdated, mayBeOutdated } = this.hold;
    const isUnconfirmed = this.peerStatus.isNew && !this.readBarrier.caughtUp;
    return {
      mayBeOutdated: mayBeOutdated || (isUnconfirmed && this.reconciler.observation?.inRecovery === true),
      held: this.held.gossip(),
      config: this.config(),
      selfId: this.selfId,
      raft: this.driver.status(),
      state: this.state(),
      gossip: this.peerStatus.gossip,
      // Outdated data has no position.
      observation: isOutdated ? null : this.reconciler.observation,
      upstream: this.reconciler.upstreamName,
      tracking: this.reconciler.tracker.status,
      lineage: this.reconciler.record,
      readiness: this.readiness.current,
      configStatus: this.configuration === null ? undefined : { ...this.applier.status, digest: this.drift.digest },
      oldestLsn: this.slots.oldestLsn,
      slots: this.retention.uncarried,
      serverGone: this.reconciler.serverGone,
      removed: this.quorumStatus.isRemoved,
      leaving: this.reconciler.leaving,
      stopping: this.#agent.isStopping,
      restartWaitMs: this.inPlace.waitMs(),
      scheduledRestart: this.restartSchedule.current,
      rejoining: this.reconciler.rejoining,
      rejoinGivenUp: this.reconciler.wasRejoinGivenUp,
      rejoinPercent: this.#agent.rejoinPercent,
      waitingFor: this.leader.waitingFor,
      switchover: this.reconciler.switchover.progress,
      task: this.tasks.progress,
      features: this.features,
      lease: { token: this.lease.token, remainingMs: this.lease.remainingMs(), open: this.lease.open },
      leaderSeenAgoMs: this.quorumStatus.leaderSeenAgoMs,
      uncommittedForMs: this.driver.uncommittedForMs,
      hasSeenLeader: this.quorumStatus.hasSeenLeader,
      loopAgeMs: this.clock.now() - Math.max(this.#stalledAtMs, this.reconciler.progressAtMs),
      loopLagMs: this.loop.worstLagMs,
      unfit: this.lease.token === null ? null : (this.reconciler.unfit() ?? this.health.unresponsive()),
      incomplete: this.volumes.isIncomplete,
      walSpace: this.health.walSpace,
      certificateEndMs: this.network.certificateEndMs(),
      exitNotice: this.exitNotice,
      connectionFailure: (id) => this.transport.failure(id),
      startedAgoMs: this.clock.now() - this.startedAtMs,
      nowMs: this.clock.now(),
      wallMs: this.clock.wallMs(),
    };
  }
}
