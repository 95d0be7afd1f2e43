/** What drives a node's components: the Raft driver's tick, a newly applied state, and the periodic jobs. */

import { leaseTimings } from "../control/failover/lease.js";
import { idleOf } from "./consensus/idle.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import { tickIntervalMs } from "./consensus/raft-settings.js";
import type { ReadBarrier } from "./consensus/read-barrier.js";
import type { NodeContext } from "./context.js";
import type { Reconciler } from "./failover/reconciler.js";
import type { MemberKeeper } from "./membership/member-record.js";
import type { OptionalComponents } from "./optional-components.js";
import type { QuorumStatus } from "./peers/quorum-status.js";
import type { Containment } from "./runtime/containment.js";
import type { LoopLag } from "./runtime/loop-lag.js";
import { modeOf } from "./runtime/mode.js";
import type { JobOwner, Scheduler } from "./runtime/scheduler.js";
import type { HealthMonitor } from "./server/health.js";
import type { LeaseKeeper } from "./server/lease.js";
import { serverJob } from "./server/server-job.js";
import type { ServerStatus } from "./server/status.js";

type Polled = { poll(): void };
type Ticked = { tick(): void };

const poll = (component: Polled) => component.poll();
const tick = (component: Ticked) => component.tick();

interface JobsOptions extends NodeContext {
  readonly loop: LoopLag;
  readonly periodic: Scheduler;
  readonly optional: OptionalComponents;
  readonly containment: Containment;
  readonly driver: RaftDriver;
  readonly readBarrier: ReadBarrier;
  readonly quorumStatus: QuorumStatus;
  readonly serverStatus: ServerStatus;
  readonly lease: LeaseKeeper;
  readonly health: HealthMonitor;
  readonly members: MemberKeeper;
  readonly reconciler: Reconciler;
  readonly leader: { evaluate(): void };
  readonly slots: { resume(): void; regularRound(): void };
  readonly lastCommit: Polled;
  readonly walBound: Polled;
  readonly startBlocker: Polled;
  readonly seekLeader: () => void;
  readonly noteRole: () => void;
  readonly sendPeriodicGossip: () => void;
  readonly onStateChanged: () => void;
}

interface Lifecycle {
  readonly hasServer: boolean;
  readonly isStopping: boolean;
  readonly isEnding: boolean;
  terminate(): void;
}

export class Jobs {
  /** The lease duration from which the current intervals are derived. */
  timedForMs: number;
  stalledAtMs = 0;
  readonly #node: JobsOptions;
  readonly #agent: Lifecycle;
  #tickedAtMs: number;
  #isStarted = false;
  /** True if the current tick started a lease renewal, whose quorum round replaces the heartbeat. */
  #renewalBegun = false;
  #stopLeaseJobs: Array<() => void> = [];

  constructor(node: JobsOptions, agent: Lifecycle) {
    this.#node = node;
    this.#agent = agent;
    this.#tickedAtMs = node.clock.now();
    this.timedForMs = node.config().failoverTimeoutMs;
  }

  start(): void {
    this.#isStarted = true;
    this.#node.driver.start();
    this.#node.seekLeader();
    this.#scheduleLeaseJobs();
  }

  idle(): ReturnType<typeof idleOf> {
    return idleOf({
      state: this.#node.state(),
      leaseMs: this.timedForMs,
      role: this.#node.driver.status().role,
      quietForMs: this.#node.driver.quietForMs,
      isBusy: this.#agent.isStopping || !this.#node.readBarrier.caughtUp,
      lease: {
        holds: this.#node.lease.token !== null,
        begun: this.#renewalBegun,
        confirmedAgoMs: this.#node.lease.confirmedAgoMs,
      },
    });
  }

  tick(withinMs: number): void {
    this.#node.loop.tick(withinMs);
    if (!this.#isStarted) return;
    this.#renewalBegun = false;
    const sinceMs = this.#node.clock.now() - this.#tickedAtMs;
    this.#tickedAtMs += sinceMs;
    this.#node.quorumStatus.poll();
    this.#node.noteRole();
    if (this.#votesOnly && this.#node.quorumStatus.isDismissed) this.#agent.terminate();
    this.#node.readBarrier.ask();
    this.#node.leader.evaluate();
    this.#node.periodic.tick(sinceMs);
    this.#node.slots.resume();
    this.#node.lease.renewIfLow();
  }

  applied(): void {
    // Peers can deliver entries while the agent is still opening its ports.
    if (!this.#isStarted) return;
    this.#node.periodic.wake();
    this.#retime();
    this.#node.onStateChanged();
  }

  get #votesOnly(): boolean {
    return modeOf(this.#node.config()).votesOnly;
  }

  #retime(): void {
    if (this.#node.leaseMs() === this.timedForMs || this.#agent.isEnding) return;
    this.timedForMs = this.#node.leaseMs();
    const timings = leaseTimings(this.timedForMs);
    const { electionTimeoutMs, heartbeatIntervalMs } = timings;
    this.#node.driver.retime({ electionTimeoutMs, heartbeatIntervalMs }, tickIntervalMs(timings));
    this.#node.lease.renew();
    this.#scheduleLeaseJobs();
    this.#node.log.info(`the lease is ${this.timedForMs} ms`);
  }

  #scheduleLeaseJobs(): void {
    const timings = leaseTimings(this.timedForMs);
    const probe = this.#withServer(() => this.#node.health.probe());
    this.#node.loop.tickMs = tickIntervalMs(timings);
    for (const stop of this.#stopLeaseJobs) stop();
    this.#stopLeaseJobs = [
      this.#node.periodic.every(timings.renewEveryMs, () => {
        this.#renewalBegun = this.#node.lease.renew();
      }),
      this.#node.periodic.every(Math.max(50, timings.gossipEveryMs), () => {
        this.#node.health.act();
        this.#node.lastCommit.poll();
        this.#node.walBound.poll();
        this.#node.startBlocker.poll();
        this.#watchWrites();
        // Waiting for a stalled server is no reason to fail the liveness check.
        if (this.#node.health.unresponsive() !== null) this.stalledAtMs = this.#node.clock.now();
        this.#node.reconciler.regularKick();
        // Leaves in one write with the renewal's heartbeats, so that each peer wakes once.
        if (this.#renewalBegun) this.#node.lease.afterStamp(this.#node.sendPeriodicGossip);
        else this.#node.sendPeriodicGossip();
        if (this.#node.state().phase.kind === "recruit") this.#node.reconciler.pledger.repeatReport();
      }),
      this.#node.periodic.every(timings.renewEveryMs, probe),
    ];
  }

  /** The job that submits the notes sleeps while there are none. */
  #watchWrites(): void {
    const { optional, lease, serverStatus, periodic } = this.#node;
    if (!lease.open) return;
    optional.notes.run((notes) => {
      if (notes.watchWrites(this.#node, lease, serverStatus.observation)) periodic.wake();
    });
  }

  scheduleNodeJobs(splitBrain: Polled & JobOwner, latency: { check(): void }): void {
    const { periodic, submit, optional } = this.#node;
    const { switchovers, operations, notes, reachability, storageWatch, readiness, updates } = optional;
    const agent = this.#agent;
    periodic.every(500, () => switchovers.run(poll), switchovers);
    periodic.every(500, () => operations.run(poll), operations);
    periodic.every(500, () => notes.run((pending) => pending.flush(submit)), notes);
    periodic.every(1000, () => latency.check());
    periodic.every(1000, () => reachability.run(tick));
    periodic.every(1000, () => storageWatch.run(tick));
    periodic.every(1000, () => readiness.run(tick));
    periodic.every(3000, () => updates.run(tick));
    // Runs several times while the first primary after force-quorum waits out the old lease.
    periodic.every(1000, () => splitBrain.poll(), splitBrain);
    periodic.every(2000, () => {
      if (!this.#votesOnly) this.#node.members.keepRecord();
      if (agent.hasServer) this.#node.members.keepSettings();
      this.#node.members.keepProtocol();
    });
  }

  scheduleServerJobs(volumes: Ticked, staging: Polled & JobOwner): void {
    const { periodic, optional } = this.#node;
    const { applier, drift, nodeSaver, files, database, smartStop, lostClients, successors } = optional;
    const { retention, archivePermit, divergedWal, stalls, addresses, collations } = optional;
    const onServer = (everyMs: number, job: () => void, owner?: JobOwner) =>
      periodic.every(everyMs, this.#withServer(job), owner);
    onServer(1000, () => this.#node.health.regularMeasure());
    onServer(1000, () => volumes.tick());
    onServer(250, () => applier.run(poll), applier);
    onServer(1000, () => drift.run(poll));
    onServer(500, () => nodeSaver.run(tick), nodeSaver);
    onServer(1000, () => files.run(poll));
    onServer(1000, () => database.run(poll));
    onServer(1000, () => collations.run(poll));
    onServer(1000, () => addresses.run(tick));
    onServer(2000, () => smartStop.run(poll));
    onServer(4000, () => lostClients.run(tick));
    onServer(3000, () => this.#node.slots.regularRound());
    onServer(1000, () => successors.run(tick), successors);
    onServer(2000, () => retention.run(tick));
    onServer(2000, () => archivePermit.run((permit) => permit.update()), archivePermit);
    onServer(2000, () => divergedWal.run(tick));
    onServer(1000, () => staging.poll(), staging);
    onServer(3000, () => stalls.run(tick));
    onServer(250, () => stalls.run(({ interruptions }) => interruptions.tick()));
  }

  /** Skips `job` without a running server. */
  #withServer(job: () => void): () => void {
    return serverJob(this.#node, () => {
      if (this.#agent.hasServer && !this.#node.serverStatus.serverGone) job();
    });
  }
}
