/** What an agent consists of once it knows who it is, and which part asks which. */
import { join } from "node:path";
import {
  bracketed,
  defaultUnresponsiveTimeoutMs,
  isMissed,
  leaseTimings,
  mustLetGo,
  newerToken,
  parseToken,
} from "../control/index.js";
import type { AgentConfig, CommandBody, NodeView, Outcome, Token } from "../control/types.js";
import { pollControlFile } from "../postgres/control-file.js";
import { endBackends, isAsleep, waitForShutdownCheckpoint } from "../postgres/postmaster.js";
import { whyNoPrimary, whyNotCopyable } from "../postgres/prepare/index.js";
import type { LocalServer } from "../postgres/types.js";
import { walVolumeFreeBytes } from "../postgres/wal-volume.js";
import { createRaftNode } from "../raft/index.js";
import type { Millis, NodeId } from "../raft/types.js";
import { probeWrite, writeFileAtomically, writeNodeState } from "../storage/index.js";
import { addressesOf } from "../transport/index.js";
import type { Transport } from "../transport/types.js";
import { Arrivals } from "./arrivals.js";
import { askMember } from "./ask-member.js";
import type { ChangedSettings } from "./changed-settings.js";
import { monotonicMs } from "./clock.js";
import { refusalOf } from "./command-gate.js";
import type { Courier } from "./courier.js";
import { Executor, type ExecutorOptions } from "./executor.js";
import { Freshness } from "./freshness.js";
import { HealthKeeper } from "./health-keeper.js";
import { Hearsay } from "./hearsay.js";
import { Hooks } from "./hooks.js";
import type { Identity } from "./identity.js";
import { Latency } from "./latency.js";
import { LeaderLoop } from "./leader-loop.js";
import { LeaseKeeper } from "./lease-keeper.js";
import type { Logger } from "./logger.js";
import type { LoopClock } from "./loop-clock.js";
import { MemberKeeper } from "./member-keeper.js";
import { type Calm, RaftDriver } from "./raft-driver.js";
import { compactEvery, raftSettings, tickIntervalMs } from "./raft-settings.js";
import { ReadinessMonitor, type ReadinessProbes } from "./readiness.js";
import { readinessInputs } from "./readiness-inputs.js";
import { type Claim, Rivals } from "./rivals.js";
import { Scheduler } from "./schedule-commands.js";
import { SlotKeeper } from "./slot-keeper.js";
import { Standing } from "./standing.js";
import { controlMachine } from "./state-machine.js";
import { Submitter } from "./submitter.js";
import type { Link } from "./supervisor-link.js";
import { TenureEnd } from "./tenure-end.js";

/** What this node has on disk of its earlier lives. */
export interface Past extends Pick<ExecutorOptions, "nodeState" | "bootId" | "rejoinGivenUp"> {
  readonly identity: Identity;
}

/** The agent around the parts. */
export interface Surroundings {
  readonly link: Link;
  readonly log: Logger;
  readonly clock: LoopClock;
  readonly courier: Courier;
  readonly server: LocalServer;
  /** Null on a node without a server. */
  readonly probes: ReadinessProbes | null;
  /** Rejects if a switchover to `target` would be refused. */
  readonly preflight: (target: string | null) => Promise<unknown>;
  /** As of the last reload. */
  readonly config: () => AgentConfig;
  readonly changed: ChangedSettings;
  readonly transport: () => Transport | null;
  readonly view: () => NodeView;
  readonly calm: () => Calm | null;
  readonly onTick: (withinMs: number) => void;
  readonly onApplied: () => void;
  readonly onObserved: () => void;
  /** The control plane of this node can not go on. */
  readonly onFatal: (error: unknown) => void;
  /** Another cluster of the same data goes on. */
  readonly giveWay: (text: string) => void;
  readonly sendRenewal: (token: Token, stampNs: string) => boolean;
  readonly stopServer: (mode: "fast" | "immediate") => void;
  /** Sends gossip now. */
  readonly tell: () => void;
}

export class Parts {
  readonly #past: Past;
  readonly #around: Surroundings;
  readonly #leaseMsAtStart: number;
  readonly #hooks: Hooks;
  readonly identity: Identity;
  readonly selfId: NodeId;
  readonly server: LocalServer;
  readonly driver: RaftDriver;
  readonly hearsay: Hearsay;
  readonly freshness: Freshness;
  readonly latency: Latency;
  readonly submitter: Submitter;
  readonly lease: LeaseKeeper;
  readonly health: HealthKeeper;
  readonly arrivals: Arrivals;
  readonly executor: Executor;
  readonly tenureEnd: TenureEnd;
  readonly leader: LeaderLoop;
  readonly members: MemberKeeper;
  readonly slots: SlotKeeper;
  readonly standing: Standing;
  readonly scheduler: Scheduler;
  readonly rivals: Rivals;
  readonly readiness: ReadinessMonitor;

  /** Each part may ask for any other one later, but not while it is made. */
  constructor(past: Past, around: Surroundings) {
    this.#past = past;
    this.#around = around;
    this.identity = past.identity;
    this.selfId = past.identity.meta.raftId;
    this.server = around.server;
    this.#leaseMsAtStart = around.config().failoverTimeoutMs;
    this.driver = this.#makeDriver();
    this.hearsay = new Hearsay(this.selfId, this.leaseMs, monotonicMs);
    this.freshness = this.#makeFreshness();
    this.latency = new Latency({
      state: () => this.driver.state,
      roundTripMs: (id) => around.transport()?.roundTripMs(id) ?? null,
      log: around.log,
    });
    this.submitter = new Submitter(
      this.selfId,
      around.config().nodeId,
      this.driver,
      around.transport,
      () => this.latency.longestMs,
    );
    this.lease = this.#makeLease();
    this.health = this.#makeHealth();
    this.#hooks = this.#makeHooks();
    this.arrivals = this.#makeArrivals();
    this.executor = new Executor(this.#executorOptions());
    this.tenureEnd = this.#makeTenureEnd();
    this.leader = this.#makeLeader();
    this.members = this.#makeMembers();
    this.slots = this.#makeSlots();
    this.standing = this.#makeStanding();
    this.scheduler = new Scheduler({
      driver: this.driver,
      submit: this.#submitAny,
      preflight: around.preflight,
      log: around.log,
    });
    this.rivals = this.#makeRivals();
    const inputs = readinessInputs(this, (id) => around.transport()?.roundTripMs(id) ?? null);
    this.readiness = new ReadinessMonitor({ ...inputs, probes: around.probes, now: monotonicMs, log: around.log });
  }

  /** Before a cluster is known, as long as this node would have it. */
  readonly leaseMs = (): number => {
    const { clusterId, leaseMs } = this.driver.state;
    return clusterId === "" ? this.#leaseMsAtStart : leaseMs;
  };

  /** The others have no majority without this node, whose server has ended at `sinceMs`. */
  isMissed(sinceMs: Millis): boolean {
    const { selfId, driver, hearsay } = this;
    const isAlive = (id: NodeId) => hearsay.isAlive(id);
    const { gossip } = hearsay;
    return isMissed({ selfId, raft: driver.status().config, gossip, isAlive, sinceMs });
  }

  /** Passes the server's current condition to the hooks. */
  noteRole(): void {
    const { lease, executor, hearsay } = this;
    const { pointedAt, promotedUnder } = this.#past.nodeState;
    const seen = executor.observation;
    this.#hooks.observe({
      lease:
        lease.token !== null && lease.live && !executor.serverGone ? { token: lease.token, open: lease.open } : null,
      inRecovery: seen?.inRecovery === true,
      mayResumeLease: hearsay.isNew && !executor.serverGone,
      lastToken: () =>
        newerToken(newerToken(parseToken(pointedAt), parseToken(promotedUnder)), seen?.markerToken ?? null),
    });
  }

  /** Of this node's own commands. */
  readonly submit = (command: CommandBody): Promise<Outcome> => {
    const outcome = this.submitter.submit(command);
    if (command.type === "release") this.leader.releaseProposed(command);
    return outcome;
  };

  readonly #submitAny = (command: CommandBody): Promise<Outcome> => this.submitter.submit(command);

  #makeDriver(): RaftDriver {
    const { config, onApplied, onFatal, onTick, calm, transport } = this.#around;
    const timings = leaseTimings(config().failoverTimeoutMs);
    return new RaftDriver({
      node: createRaftNode({
        id: this.selfId,
        ...raftSettings(timings),
        random: Math.random,
        initial: this.identity.storage.initial,
      }),
      storage: this.identity.storage,
      machine: controlMachine,
      send: (message) => transport()?.sendRaft(message),
      refusalOf: (command) => refusalOf(command, this.driver.state, this.selfId, transport()?.spoken()),
      onApplied,
      onReadState: (readState) => {
        this.leader.roundConfirmed(readState);
        if (this.freshness.confirmed(readState)) this.executor.kick();
      },
      onFatal,
      tickIntervalMs: tickIntervalMs(timings),
      onTick,
      calm,
      compactEvery,
    });
  }

  #makeFreshness(): Freshness {
    return new Freshness({
      leader: () => this.driver.status().leader,
      readIndex: () => this.driver.readIndex(),
      applied: () => this.driver.status().applied,
      now: monotonicMs,
      patienceMs: () => this.leaseMs() / 10,
    });
  }

  #makeLease(): LeaseKeeper {
    const { link, log, sendRenewal } = this.#around;
    return new LeaseKeeper({ link, log, leaseMs: this.leaseMs, unfit: () => this.executor.unfit(), sendRenewal });
  }

  #makeHealth(): HealthKeeper {
    const { log, clock, config } = this.#around;
    const { markerKey, server } = config();
    return new HealthKeeper({
      selfId: this.selfId,
      log,
      clock,
      server: this.server,
      lease: this.lease,
      markerKey,
      postmasterSleeps: () => isAsleep(server.postmasterPid),
      walFreeBytes: () => walVolumeFreeBytes(server.pgdata),
      readControlFile: () => pollControlFile(server.pgdata),
      state: () => this.driver.state,
      gossip: this.hearsay.gossip,
      observation: () => this.executor.observation,
      leaseMs: this.leaseMs,
      unresponsiveTimeoutMs: () => config().unresponsiveTimeoutMs ?? defaultUnresponsiveTimeoutMs,
      maximumLagOnFailover: () => config().maximumLagOnFailover,
      voters: () => this.driver.status().config.voters,
      probeStorage: async () => {
        await probeWrite(config().stateDir);
        // A failover needs only the Raft log of the primary that it replaces.
        if (this.lease.token === null) await probeWrite(join(server.pgdata, "pg_wal"));
      },
      walReserveBytes: () => config().walSpaceReserve,
      submit: this.#submitAny,
    });
  }

  #makeHooks(): Hooks {
    const { log, config } = this.#around;
    return new Hooks({
      nodeName: config().nodeId,
      log,
      onRoleChange: () => config().onRoleChange,
      prePromote: () => config().prePromote,
      prePromoteTimeoutMs: () => config().prePromoteTimeoutMs,
    });
  }

  #makeArrivals(): Arrivals {
    const { link, config } = this.#around;
    return new Arrivals({
      selfId: this.selfId,
      link,
      state: () => this.driver.state,
      gossip: this.hearsay.gossip,
      now: monotonicMs,
      waitMs: () => config().connectionWaitMs,
      mayVeto: () => this.#hooks.mayVeto,
    });
  }

  #executorOptions(): ExecutorOptions {
    const { log, config, courier, link, onObserved, stopServer, tell } = this.#around;
    const { nodeId, markerKey, stateDir, server } = config();
    const { nodeState, bootId, rejoinGivenUp } = this.#past;
    return {
      nodeState,
      bootId,
      rejoinGivenUp,
      selfId: this.selfId,
      selfName: nodeId,
      log,
      server: this.server,
      lease: this.lease,
      hooks: this.#hooks,
      arrivals: this.arrivals,
      state: () => this.driver.state,
      removedAt: () => this.driver.status().removedAt,
      caughtUp: () => this.freshness.caughtUp,
      ledForMs: () => this.standing.ledForMs,
      gossip: this.hearsay.gossip,
      whyNoPrimary,
      whyNotCopyable: (dsn) => whyNotCopyable(dsn, { isStopped: false, files: true }),
      addressesOf,
      maintainSlots: () => this.slots.maintain(),
      heardTimeline: () => this.hearsay.newestTimeline,
      primaryOldestLsn: () => this.hearsay.oldestLsn(this.driver.state.lastGranted?.holder),
      markerKey,
      tellEnd: (token, lsn) => {
        this.tenureEnd.ended(token, lsn);
        return this.tenureEnd.answered();
      },
      submit: this.submit,
      sendReport: (token, report) => courier.sendReport(token, report),
      rejoining: config().standsInFor === "rejoin",
      saveNodeState: (state) => writeNodeState(stateDir, state),
      saveRejoinIntent: (intent) =>
        writeFileAtomically(join(stateDir, "rejoin.json"), `${JSON.stringify(intent, null, 2)}\n`, 0o600),
      allowRepair: () => {
        // The 0.1.0 library, which lacks this setting, would log the message as invalid.
        if (config().prePromoteTimeoutMs !== undefined) link.allowRepair();
      },
      expireWord: async () => {
        await link.expire();
      },
      stopServer,
      tell,
      waitForShutdownCheckpoint: (deadlineMs) => waitForShutdownCheckpoint(server.pgdata, deadlineMs),
      endBackends: (pids) => endBackends(server.pgdata, pids),
      onObserved,
      unhealthy: () => this.health.unfit(),
    };
  }

  #makeTenureEnd(): TenureEnd {
    return new TenureEnd({
      selfId: this.selfId,
      state: () => this.driver.state,
      executor: this.executor,
      gossip: this.hearsay.gossip,
      now: monotonicMs,
      tell: this.#around.tell,
    });
  }

  #makeLeader(): LeaderLoop {
    const { config, courier, log } = this.#around;
    return new LeaderLoop({
      selfId: this.selfId,
      selfName: config().nodeId,
      driver: this.driver,
      log,
      gossip: this.hearsay.gossip,
      roundTripMs: () => this.latency.longestMs,
      answerRenewal: (to, token, stampNs, refusal) => courier.answerRenewal(to, token, stampNs, refusal),
      maximumLagOnFailover: () => config().maximumLagOnFailover,
    });
  }

  #makeMembers(): MemberKeeper {
    const { config, changed, log } = this.#around;
    const { identity, driver, hearsay, lease } = this;
    const caughtUp = () => this.freshness.caughtUp;
    return new MemberKeeper({
      identity,
      config,
      changed,
      driver,
      caughtUp,
      gossip: hearsay.gossip,
      lease,
      submit: this.#submitAny,
      log,
    });
  }

  #makeSlots(): SlotKeeper {
    const { config, log } = this.#around;
    return new SlotKeeper({
      selfId: this.selfId,
      pgdata: () => config().server.pgdata,
      state: () => this.driver.state,
      gossip: this.hearsay.gossip,
      isAlive: (id) => this.hearsay.isAlive(id),
      mustLetGo: () => this.health.walSpace !== null && mustLetGo(this.health.walSpace),
      now: monotonicMs,
      executor: this.executor,
      server: this.server,
      log,
    });
  }

  #makeStanding(): Standing {
    const { config, log } = this.#around;
    const { selfId, driver, hearsay, leaseMs } = this;
    return new Standing({ selfId, stateDir: config().stateDir, driver, hearsay, leaseMs, now: monotonicMs, log });
  }

  #makeRivals(): Rivals {
    const { config, giveWay, view } = this.#around;
    return new Rivals({
      state: () => this.driver.state,
      isLeader: () => this.driver.status().role === "leader",
      peers: () => config().peers,
      view,
      ask: async ({ name, host, port }) =>
        (await askMember(config(), { name, address: `${bracketed(host)}:${port}` }, "view", {})) as Claim,
      giveWay,
    });
  }
}
