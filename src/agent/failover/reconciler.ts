/**
 * Each node's half of a failover. `leader-loop.ts` is the Raft leader's half.
 *
 * 1. The old primary's lease expires (`../server/lease.ts`) or is released (`../server-exit.ts`, `switchover.ts`).
 * 2. After `begin`, each standby pledges and reports its position.
 * 3. After `grant`, the chosen node takes the lease, leaves recovery, writes its marker and enables writes.
 * 4. The other nodes follow it, after a rewind or re-clone if they have diverged.
 *
 * The reconciler converges the local PostgreSQL server to the committed state. Each pass observes the server, calls
 * `decideNode`, and performs one action; `#perform` has them in the order above. Actions are idempotent, so a restarted
 * agent continues where the last one stopped.
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction, NodeInput } from "../../control/failover/decisions.js";
import { decideNode, isUrgent } from "../../control/failover/node.js";
import { judgeStandby } from "../../control/failover/repair.js";
import { isOutdated } from "../../control/generation/rules.js";
import type { PromotionWait } from "../../control/peers/gossip.js";
import { isTurnToRestart } from "../../control/server/restart-turn.js";
import type { CommandBody } from "../../control/state/entries.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { LocalServer } from "../../postgres/types.js";
import type { LogIndex } from "../../raft/types.js";
import type { AppMessageOf } from "../../transport/types.js";
import type { ReadBarrier } from "../consensus/read-barrier.js";
import type { NodeContext } from "../context.js";
import { CommandError } from "../errors.js";
import type { Link } from "../link.js";
import type { QuorumStatus } from "../peers/quorum-status.js";
import type { Cancellation } from "../runtime/cancellation.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import type { DataCheck } from "../server/data-check.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import { consumersOf, type Shutdown } from "../server/shutdown.js";
import type { StallMonitor } from "../server/stall-monitor.js";
import type { ServerStatus } from "../server/status.js";
import type { SyncStandbys } from "../server/sync-standbys.js";
import type { VolumeMonitor } from "../server/volumes.js";
import type { Upstream } from "./follow.js";
import type { Pledger } from "./pledge.js";
import type { Promoter } from "./promote.js";
import type { RecloneGuard } from "./reclone-guard.js";
import type { Rejoiner } from "./rejoin.js";
import type { Switchover } from "./switchover.js";
import type { Tracker } from "./tracker.js";
import type { WalTaker } from "./wal-handover.js";

export interface ReconcilerOptions extends NodeContext {
  // The inputs of a decision
  readonly serverStatus: ServerStatus;
  readonly serverMonitor: ServerMonitor;
  readonly record: NodeRecord;
  readonly lease: Pick<LeaseKeeper, "token" | "live" | "open" | "forget">;
  readonly driver: { status(): { readonly removedAt: LogIndex } };
  readonly readBarrier: Pick<ReadBarrier, "caughtUp">;
  readonly quorumStatus: Pick<QuorumStatus, "ledForMs">;
  readonly volumes?: Pick<VolumeMonitor, "whyNotPromotable" | "whyReclone">;
  readonly dataCheck?: Pick<DataCheck, "verdict" | "ranCrashRecovery" | "poll">;
  /** Returns undefined without a server. */
  readonly stalls: () => Pick<StallMonitor, "sample" | "endReceiver" | "refetch"> | undefined;
  /** The token of the rejoin that `prepare` abandoned before this start, or "". */
  readonly rejoinGivenUp: string;

  // What performs the actions, in the order of a failover
  readonly switchover: Switchover;
  readonly shutdown: Shutdown;
  readonly walTaker: WalTaker;
  readonly pledger: Pledger;
  readonly promoter: Promoter;
  readonly syncList: SyncStandbys;
  readonly upstream: Upstream;
  readonly rejoiner: Rejoiner;
  readonly tracker: Tracker;
  readonly server: Pick<LocalServer, "pledge" | "followViaConfigFile">;
  readonly link: Pick<Link, "expire">;
  readonly outbox: { sendToLeader(message: AppMessageOf<"report">): void };
  /** Shared with the actions that wait, so that a change of the state can end their wait. */
  readonly cancellation: Cancellation;
}

/**
 * When no action is pending, poll the server only every Nth interval, to save CPU. Polls then coincide with lease
 * renewals. The other nodes know the primary's position as of the last poll, which matters for
 * `maximum_lag_on_failover`.
 */
const settledPollEvery = 2;

/**
 * How long to wait for the WAL writer. PostgreSQL writes an asynchronous commit within three times wal_writer_delay,
 * which is 200 ms by default.
 */
const walWriterWaitMs = 1000;

type ActionOf<K extends NodeAction["type"]> = Extract<NodeAction, { type: K }>;

export class Reconciler {
  readonly #options: ReconcilerOptions;
  readonly #status: ServerStatus;
  readonly #serverMonitor: ServerMonitor;
  readonly #upstream: Upstream;
  readonly pledger: Pledger;
  readonly walTaker: WalTaker;
  readonly switchover: Switchover;
  readonly tracker: Tracker;
  readonly #promoter: Promoter;
  readonly #shutdown: Shutdown;
  readonly #syncList: SyncStandbys;
  readonly #problems: Problems;
  readonly #rejoiner: Rejoiner;
  #steppedAtMs = 0;
  #action: NodeAction["type"] = "none";
  #lastText = "";
  #running = false;
  /** True if another pass must follow the current one. */
  #again = false;
  /** True if the committed state changed during the current pass. */
  #hasNewState = false;
  #skippedPolls = 0;
  /** Regular polls are skipped until this time, or until the next pass. */
  #skipPollsUntilMs = 0;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#status = options.serverStatus;
    this.#serverMonitor = options.serverMonitor;
    this.switchover = options.switchover;
    this.#shutdown = options.shutdown;
    this.walTaker = options.walTaker;
    this.pledger = options.pledger;
    this.#promoter = options.promoter;
    this.#syncList = options.syncList;
    this.#upstream = options.upstream;
    this.#rejoiner = options.rejoiner;
    this.tracker = options.tracker;
  }

  // A pass, from the committed entry to the action

  /**
   * Called when the committed state changes. A recently observed server with nothing to do is not polled again: a
   * failover is a series of such changes, and most nodes only wait for it to finish.
   */
  stateChanged(): void {
    this.#hasNewState = this.#running;
    this.#options.cancellation.check();
    if (this.#running) return;
    if (this.#serverMonitor.isFresh && !this.#rejoiner.isRecloneAsked && this.#decide().type === "none") return;
    this.kick();
  }

  /** Called when an offer of WAL is heard. */
  walOffered(): void {
    if (this.walTaker.offered !== null && this.#decide().type === "takeWal") this.kick();
  }

  /** Starts a pass. If one is running, another follows it. */
  kick(): void {
    if (this.#running) {
      this.#again = true;
      this.#options.cancellation.check();
      return;
    }
    this.#running = true;
    this.#pass().then(
      () => {
        this.#running = false;
        if (this.#again) this.kick();
        else if (this.#hasNewState) this.stateChanged();
      },
      (error: unknown) => {
        this.#running = false;
        this.#serverMonitor.markStale();
        this.#promoter.stepFailed();
        this.#problems.warn(`the local server could not be brought to the committed state: ${describeError(error)}`);
      },
    );
  }

  async #pass(): Promise<void> {
    const { dataCheck } = this.#options;
    this.#again = false;
    this.#hasNewState = false;
    if (this.#status.serverGone) {
      const isOld = isOutdated(this.#options.state().generation?.token, this.#options.record);
      if (!isOld) dataCheck?.poll();
      const needsReclone = this.#rejoiner.isRecloneAsked || dataCheck?.verdict.kind === "no-checkpoint";
      if (needsReclone && !this.#status.leaving && !isOld) await this.#recloneAtNextStart();
      if (this.#status.rejoining || isOld) this.pledger.reportNoPosition({ kind: "rejoining" });
      else this.pledger.reportUnable("the server is down");
      // Record progress, so that an agent without a server does not appear to hang.
      this.#steppedAtMs = this.#options.clock.now();
      return;
    }
    if (this.#urgent() === null) await this.#pollUnlessUrgent();
    if (this.#serverMonitor.last?.reachable) await this.#promoter.noteTimeline();
    dataCheck?.poll();
    this.#repairInPlace();
    const action = this.#decide();
    this.#action = action.type;
    this.#skipPollsUntilMs = 0;
    if (action.type !== "track") this.tracker.reset();
    if (this.#rejoiner.isRecloneAsked && action.type !== "rejoin" && action.type !== "track")
      this.#rejoiner.cancelReclone();
    await this.#perform(action);
    this.#steppedAtMs = this.#options.clock.now();
  }

  async #perform(action: NodeAction): Promise<void> {
    if (this.#status.leaving) {
      // The server is being stopped, so no action can run. Still answer an election, which would otherwise wait.
      if (action.type === "pledge") {
        this.#options.outbox.sendToLeader({ kind: "report", token: action.token, report: this.#shutdown.report() });
      }
      return;
    }
    this.#logAction(action);
    switch (action.type) {
      // 1. The old primary stops, or gives up a lease that it cannot use.
      case "switchover":
        return this.switchover.run();
      case "demote":
        return this.#shutdown.demote(action.awaitsWal && (() => this.#awaitWalWriter()));
      case "release":
        return this.#release(action);

      // 2. Each standby fetches a crashed primary's last WAL, pledges and reports its position.
      case "takeWal":
        if (await this.walTaker.take(action)) this.pledger.positionChanged();
        return this.kick();
      case "pledge":
        await this.pledger.answer(action);
        // Look for WAL to fetch. An offer may have arrived during the pledge, or the pledge may have interrupted a slow
        // fetch.
        return this.walOffered();

      // 3. The chosen node opens. In asynchronous mode, `promote` also writes the marker and enables writes.
      case "promote":
        return this.#promoter.promote(action);
      case "setSyncList":
        return this.#promoter.setSyncList(action.token, action.list);
      case "mark":
        return this.#promoter.mark(action.token, action.parent);
      case "proveSyncList":
        return this.#proveSyncList(action);
      case "open":
        await this.#promoter.open(action);
        return;

      // 4. The other nodes follow it.
      case "follow":
        // Counting the lost transactions must not delay following the new primary.
        void this.#reportLoss(action);
        return this.#upstream.follow(action.token, action.primary.dsn);
      case "restart":
        await this.#reportLoss(action);
        await this.#options.record.savePointedAt(action.token);
        return this.restartServer();
      case "rejoin":
        return this.#rejoiner.rejoin(action);

      // The remaining actions are not steps of a failover.
      case "adopt":
        if (!(await this.#promoter.adopt(action.token))) await this.#shutdown.demote();
        return;
      case "settle":
        return proposeOrWarn(this.#options, {
          type: "settleSetChange",
          token: action.token,
          version: action.version,
          lsn: action.lsn,
        });
      case "track":
        return this.tracker.step(action);
      case "leave":
        return this.#leave();
      case "none":
        return action.isBehind ? undefined : this.#upstream.keep();
    }
  }

  /** Waits until the fenced server has written its last commit to the WAL files, from where it can be handed over. */
  async #awaitWalWriter(): Promise<void> {
    const { clock } = this.#options;
    for (const untilMs = clock.now() + walWriterWaitMs; clock.now() < untilMs; await sleep(clock, 10)) {
      const seen = await withTimeout(clock, untilMs - clock.now(), this.#serverMonitor.poll());
      if (!seen?.commitLsn || !seen.writeLsn || compareLsn(seen.writeLsn, seen.commitLsn) >= 0) return;
    }
  }

  async #release({ token, text }: ActionOf<"release">): Promise<void> {
    this.#options.lease.forget();
    await this.#options.link.expire();
    await proposeOrWarn(this.#options, { type: "release", token, shutdownLsn: null, text });
  }

  async #proveSyncList({ token, list }: ActionOf<"proveSyncList">): Promise<void> {
    const prove = () =>
      this.#options.cancellation.run(
        () => this.#hasNewInputs,
        (signal) => this.#syncList.prove(list, signal),
      );
    if (await this.#promoter.unlessBlocked(token, prove)) this.#again = true;
  }

  #reportLoss({ loss }: ActionOf<"follow" | "restart">): Promise<void> {
    return this.#rejoiner
      .reportLoss(loss ?? null)
      .catch((error: unknown) => this.#problems.warn(`could not report lost transactions: ${describeError(error)}`));
  }

  /** Detaches a removed node in the same way as a pledge, which proves that no more WAL arrives. */
  async #leave(): Promise<void> {
    const { server } = this.#options;
    if (this.#serverMonitor.last?.rejecting) await server.followViaConfigFile(null);
    else await server.pledge({ waitLsn: null, waitMs: 0, deadlineMs: 5000 });
  }

  #logAction(action: NodeAction): void {
    const isFailover = this.#options.state().phase.kind !== "steady";
    if ((action.type !== "none" || isFailover) && action.text !== "" && action.text !== this.#lastText) {
      this.#options.log.info(action.text);
    }
    this.#lastText = action.text;
  }

  #decide(): NodeAction {
    return decideNode(this.#sample());
  }

  #sample(): NodeInput {
    const { lease, record, stalls, selfId, driver, readBarrier, quorumStatus, gossip } = this.#options;
    const now = this.#options.clock.now();
    const state = this.#options.state();
    const seen = this.#serverMonitor.last;
    const holder = gossip.get(state.lastGranted?.holder ?? 0);
    return {
      isRecloneAsked: this.#rejoiner.isRecloneAsked,
      data: this.#options.dataCheck?.verdict ?? { kind: "sound" },
      whyIncomplete: this.#options.volumes?.whyNotPromotable() ?? null,
      whyReclone: this.#options.volumes?.whyReclone() ?? null,
      isTurnToRestart: isTurnToRestart({ selfId, gossip, state, now }, this.#serverMonitor.lowerThanPrimaryForMs),
      stalls: stalls()?.sample,
      now,
      selfId,
      state,
      removedAt: driver.status().removedAt,
      caughtUp: readBarrier.caughtUp,
      pledge: record.pledge,
      pointedAt: record.pointedAt,
      promotedUnder: record.promotedUnder,
      reached: gossip.get(selfId)?.reached,
      promotedElsewhere: record.isPromotedInThisBoot ? null : { ledForMs: quorumStatus.ledForMs },
      server: Object.assign(this.#serverMonitor.sample, {
        followingToken: this.#upstream.token,
        followsUnknown: this.#upstream.isUnknown,
        ranCrashRecovery: this.#options.dataCheck?.ranCrashRecovery === true,
        walRemovedForMs: this.#upstream.walRemovedForMs(),
        rejoining: record.rejoinUnder(seen?.markerToken ?? null) !== null,
      }),
      lease: { token: lease.token, live: lease.live, open: lease.open },
      sync: this.#syncList.known(state, seen),
      mayPrimaryCommit: holder !== undefined && now - holder.receivedAtMs < (holder.gossip.lease?.remainingMs ?? 0),
      offered: this.walTaker.offered,
      pledgedFor: this.pledger.pledgedFor,
      pledgeAtStart: this.pledger.pledgeAtStart,
    };
  }

  // When to poll the server, and when not to wait for it

  /** The periodic poll. Skipping it is safe, because every change of the committed state or the lease triggers a pass. */
  regularKick(): void {
    this.#serverMonitor.startInterval();
    // Enforce the shutdown's time limits outside a pass, because the running pass may be waiting for that shutdown.
    if (!this.#status.serverGone) this.#shutdown.enforceDeadlines();
    if (this.#options.clock.now() < this.#skipPollsUntilMs) return;
    if (this.#isSettled() && ++this.#skippedPolls < settledPollEvery) return;
    this.#skippedPolls = 0;
    this.kick();
  }

  /** True if nothing is expected to change on the server, so that it can be polled less often. */
  #isSettled(): boolean {
    const { last, isStale, isStreaming, followsQuietly } = this.#serverMonitor;
    if (this.#action !== "none" || this.#status.leaving || this.#status.serverGone || isStale) return false;
    const { lease } = this.#options;
    const { phase, handover } = this.#options.state();
    if (last?.inRecovery === false) return lease.live && lease.open;
    // A standby that has finished replay during a failover is settled. It only waits for the leader's next entry.
    if (phase.kind !== "steady" && last?.replayDone === true && !isStreaming) return true;
    // Poll at the full rate during a switchover, because the primary waits to hear that this standby has caught up.
    return followsQuietly && phase.kind === "steady" && handover === null;
  }

  postponePoll(ms: number): void {
    this.#skipPollsUntilMs = this.#options.clock.now() + ms;
  }

  /** Observes the server, but stops waiting if an urgent action becomes due, because a poll may need a new connection. */
  async #pollUnlessUrgent(): Promise<void> {
    const { phase, handover } = this.#options.state();
    const isRoutine = phase.kind === "steady" && handover === null && this.#action === "none";
    try {
      await this.unlessUrgent(this.#serverMonitor.poll(isRoutine));
    } finally {
      this.#serverMonitor.dropPending();
    }
  }

  /** Waits for `work`, or returns undefined as soon as an urgent action is due. */
  unlessUrgent<T>(work: Promise<T>): Promise<T | undefined> {
    return this.#options.cancellation.race(() => this.#hasNewInputs && this.#urgent() !== null, work);
  }

  /** Returns the action for the last observation if it is too urgent to wait for a new one. */
  #urgent(): NodeAction | null {
    if (this.#serverMonitor.isStale || this.#serverMonitor.last?.reachable !== true) return null;
    const action = this.#decide();
    return isUrgent(action, this.#action, this.#options.state()) ? action : null;
  }

  /** True if the inputs of the decision have changed since the current pass began. */
  get #hasNewInputs(): boolean {
    return this.#again || this.#hasNewState;
  }

  // Stops, restarts and re-clones

  /** Called when a fast shutdown begins, whoever requested it. */
  serverStopping(): void {
    this.#shutdown.serverStopping();
  }

  /** Called when the postmaster has exited. No further action can run on the server. */
  serverDied(): void {
    this.#serverMonitor.serverDied();
    this.pledger.serverDied();
    this.kick();
  }

  serverDetached(): void {
    this.#serverMonitor.serverDetached();
    this.#shutdown.serverDetached();
    this.tracker.reset();
    this.#action = "none";
  }

  /** Stops the server so that its service manager restarts it. */
  restartServer(): void {
    if (!this.#status.leaving && !this.#status.serverGone)
      this.#shutdown.restart(consumersOf(this.#options.state(), this.#status.observation));
  }

  /** Applies the remedies of `judgeStandby` that do not need `prepare`. `decideNode` turns the others into a rejoin. */
  #repairInPlace(): void {
    const { stalls, log } = this.#options;
    const repair = this.#status.leaving ? null : judgeStandby(this.#sample());
    const isRestart = repair?.remedy === "restart" && repair.unpromotedOn === undefined;
    if (repair?.remedy !== "reconnect" && repair?.remedy !== "refetch" && !isRestart) return;
    if (repair.text !== "") log.warning(repair.text);
    if (repair.remedy === "reconnect") stalls()?.endReceiver(repair.pid);
    else if (repair.remedy === "refetch") stalls()?.refetch();
    else this.restartServer();
  }

  /** Handles `reinit`. The next pass starts the re-clone, or cancels it if this node has no primary to clone. */
  recloneServer(source?: string): void {
    if (this.#status.leaving || this.#rejoiner.isStarting) {
      throw new CommandError("in-progress", "this node's server is being stopped", "Try again when it has started.");
    }
    this.#rejoiner.recloneSource = source;
    this.#rejoiner.isRecloneAsked = true;
    this.kick();
  }

  /** Re-clones a server that is down, after `reinit` or the loss of its checkpoint. Damaged files make every start fail. */
  async #recloneAtNextStart(): Promise<void> {
    const action = this.#decide();
    if (action.type === "rejoin") await this.#perform(action);
    else if (action.type === "track") await this.tracker.recloneStopped(action);
    else if (this.#rejoiner.isRecloneAsked) this.#rejoiner.cancelReclone();
  }

  /**
   * Requests a rejoin for a node whose server is kept down because its data predates a restore or major upgrade. The
   * request may be postponed; `ServerStatus.rejoining` becomes true once it is made.
   */
  async rejoinOutdated(action: ActionOf<"rejoin">): Promise<void> {
    await this.#rejoiner.rejoin(action);
    if (this.#status.rejoining) this.#logAction(action);
  }

  // What the other components read

  /** True during a pass. */
  get isActing(): boolean {
    return this.#running;
  }

  get recloneGuard(): Pick<RecloneGuard, "findings" | "wantsCopy"> {
    return this.#rejoiner.recloneGuard;
  }

  get isRecloneAsked(): boolean {
    return this.#rejoiner.isRecloneAsked;
  }

  /** When the server was last observed or a step last completed or advanced. */
  get progressAtMs(): number {
    return Math.max(this.#steppedAtMs, this.#serverMonitor.observedAtMs, this.#promoter.advancedAtMs);
  }

  /** The type of the most recently decided action. */
  get action(): NodeAction["type"] {
    return this.#action;
  }

  get promotionWait(): PromotionWait | null {
    return this.#action === "none" ? null : this.#promoter.wait;
  }

  /** True if the rejoin before this start of the server ended without changing the data. */
  get wasRejoinGivenUp(): boolean {
    return this.#options.rejoinGivenUp !== "";
  }
}

/** A refusal is only logged, because the next pass decides again. */
export async function proposeOrWarn(
  { submit, log }: Pick<NodeContext, "submit" | "log">,
  command: CommandBody,
): Promise<void> {
  const outcome = await submit(command);
  if (!outcome.ok) log.warning(`${command.type} was not accepted: ${outcome.message}`);
}
