/**
 * Converges the local PostgreSQL server to the committed state: asks `decideNode` what to do and does it, one action at
 * a time, each idempotent, so that an agent that restarts in the middle just goes on.
 */

import type { LossClaim, NodeAction } from "../../control/decisions.js";
import { describeError } from "../../control/errors.js";
import { CurrentClock, compareLsn, decideNode, formatToken, isUrgent, tokensEqual } from "../../control/index.js";
import { isTurnToRestart } from "../../control/restart-turn.js";
import type { CommandBody, Member, PromotionWait, Token } from "../../control/types.js";
import { ServerError } from "../../postgres/errors.js";
import { isSlotOf } from "../../postgres/replication/slots.js";
import type { LocalServer, ServerObservation } from "../../postgres/types.js";
import type { LogIndex } from "../../raft/types.js";
import { isFullDisk } from "../../storage/index.js";
import type { ReadBarrier } from "../consensus/read-barrier.js";
import type { Network } from "../environment.js";
import type { QuorumStatus } from "../peers/quorum-status.js";
import { Problems } from "../runtime/logger.js";
import type { HealthMonitor } from "../server/health.js";
import { ServerMonitor } from "../server/monitor.js";
import { Shutdown, type ShutdownOptions } from "../server/shutdown.js";
import { SyncStandbys } from "../server/sync-standbys.js";
import type { ExitNotice } from "./exit-notice.js";
import { Upstream, type UpstreamOptions } from "./follow.js";
import { NodeRecord, type NodeRecordOptions } from "./node-record.js";
import { Pledger, type PledgerOptions } from "./pledge.js";
import { Promoter, type PromoterOptions } from "./promote.js";
import { prepareHandover } from "./switchover.js";

export type ReconcilerOptions = ShutdownOptions &
  NodeRecordOptions &
  PledgerOptions &
  PromoterOptions &
  UpstreamOptions & {
    readonly server: LocalServer;
    readonly network: Pick<Network, "whyNoPrimary" | "whyNotCopyable">;
    readonly driver: { status(): { readonly removedAt: LogIndex } };
    readonly readBarrier: Pick<ReadBarrier, "caughtUp">;
    readonly quorumStatus: Pick<QuorumStatus, "ledForMs">;
    readonly health: Pick<HealthMonitor, "unfit">;
    readonly exitNotice: Pick<ExitNotice, "ended" | "answered">;
    /** The token of the rejoin that `prepare` abandoned before this start, or "". */
    readonly rejoinGivenUp: string;
  };

/** How long the lost transactions may be counted: a rejoin waits for it. */
const countMs = 10_000;
/**
 * Of the regular looks at a server that has nothing to be done: its processor time is its clients'. They come with the
 * renewals then, and what a primary has written is known to the others as of the last one (`maximum_lag_on_failover`).
 */
const settledLookEvery = 2;
/** The archive may have been on the host that has died, and its command hang for ever. */
const archivePatienceMs = 5000;
/** After a rejoin for which no source was found; each one stops the server. */
const retryRejoinMs = 10_000;
/** Whether there is a primary to rejoin from: one that refuses this node writes a line into its log each time. */
const askAgainMs = 1000;

type ActionOf<K extends NodeAction["type"]> = Extract<NodeAction, { type: K }>;

export class Reconciler {
  readonly #options: ReconcilerOptions;
  readonly record: NodeRecord;
  readonly #watch: ServerMonitor;
  readonly #upstream: Upstream;
  readonly pledger: Pledger;
  readonly #promoter: Promoter;
  readonly #shutdown: Shutdown;
  readonly #syncList: SyncStandbys;
  readonly #problems: Problems;
  readonly #current = new CurrentClock();
  readonly #startedAtMs: number;
  #steppedAtMs = 0;
  #action: NodeAction["type"] = "none";
  #lastText = "";
  #running = false;
  #again = false;
  /** The committed state has changed while something was under way. */
  #hasNewState = false;
  #rebuildAsked = false;
  /** Told of what is urgent while something else is under way. */
  #stopWaiting: ((urgent: NodeAction) => void) | null = null;
  #looksLeftOut = 0;
  /** Nothing comes of a regular look before (`againInMs` of an action). */
  #restsUntilMs = 0;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#startedAtMs = options.clock.now();
    this.#problems = new Problems(options.log, options.clock.now);
    this.#shutdown = new Shutdown(options);
    const record = new NodeRecord(options);
    const watch = new ServerMonitor(options, record);
    const syncList = new SyncStandbys(options.server, options.clock);
    this.record = record;
    this.#watch = watch;
    this.#syncList = syncList;
    this.#upstream = new Upstream(options, { record, watch });
    this.pledger = new Pledger(options, {
      record,
      watch,
      unlessPromoted: (work) => this.#unlessUrgent(work, "promote"),
    });
    this.#promoter = new Promoter(options, { record, watch, syncList, reconciler: this });
  }

  /** When the server was last observed or a step last completed. */
  get progressAtMs(): number {
    return Math.max(this.#steppedAtMs, this.#watch.observedAtMs);
  }

  get observation(): ServerObservation | null {
    return this.#watch.last;
  }

  /** What the last decision was. */
  get action(): NodeAction["type"] {
    return this.#action;
  }

  get promotionWait(): PromotionWait | null {
    return this.#action === "none" ? null : this.#promoter.wait;
  }

  get serverGone(): boolean {
    return this.#watch.isGone;
  }

  /** True from the moment the server is told to stop for a rejoin, a demotion or a handover. */
  get leaving(): boolean {
    return this.#shutdown.isUnderWay;
  }

  /** The same, for a rejoin. */
  get rejoining(): boolean {
    return this.#shutdown.isRejoining;
  }

  /** Looks at the server and acts; a call while one is running makes it look once more afterwards. */
  kick(): void {
    if (this.#running) {
      this.#again = true;
      this.#tellUrgent();
      return;
    }
    this.#running = true;
    this.#run().then(
      () => {
        this.#running = false;
        if (this.#again) this.kick();
        else if (this.#hasNewState) this.stateChanged();
      },
      (error: unknown) => {
        this.#running = false;
        this.#watch.doubt();
        this.#promoter.stepFailed();
        this.#problems.tell(`the local server could not be brought to the committed state: ${describeError(error)}`);
      },
    );
  }

  /** The regular look, which may be left out: whatever changes the committed state or the lease asks for one. */
  regularKick(): void {
    this.#watch.ageOut();
    if (this.#options.clock.now() < this.#restsUntilMs) return;
    if (this.#isSettled() && ++this.#looksLeftOut < settledLookEvery) return;
    this.#looksLeftOut = 0;
    this.kick();
  }

  /**
   * The committed state is another one. A server that was looked at a moment ago and has nothing to do is left alone: a
   * failover is a row of such changes, and most nodes only wait for the end of it.
   */
  stateChanged(): void {
    if (this.#running) {
      this.#hasNewState = true;
      this.#tellUrgent();
      return;
    }
    this.#hasNewState = false;
    if (this.#watch.isFresh && !this.#rebuildAsked) {
      const action = this.#decide();
      this.#noteRest(action);
      if (action.type === "none") return;
    }
    this.kick();
  }

  /** Stops the server; whoever supervises it starts it again. */
  restartServer(): void {
    if (!this.leaving && !this.serverGone) this.#shutdown.restart();
  }

  /** True if the rejoin before this start of the server ended without changing the data. */
  get wasRejoinGivenUp(): boolean {
    return this.#options.rejoinGivenUp !== "";
  }

  whyNotCopyable(source: Member): Promise<string | null> {
    return this.#options.network.whyNotCopyable(source.dsn);
  }

  /** The next decision that leaves this standby as it is becomes a full copy of its primary. */
  rebuildServer(): void {
    this.#rebuildAsked = true;
    this.kick();
  }

  /** The postmaster is gone: there is nothing to execute on any more. */
  serverDied(): void {
    this.#watch.serverDied();
    this.pledger.serverDied();
    this.kick();
  }

  /** Why this server is not fit to stay primary, or null. */
  unfit(): string | null {
    if (this.serverGone) return "the local server is gone";
    if (this.leaving) return "the local server is being stopped";
    return this.#options.health.unfit();
  }

  #isSettled(): boolean {
    const { last, isDoubtful, isStreaming, followsQuietly } = this.#watch;
    if (this.#action !== "none" || this.leaving || this.serverGone || isDoubtful) return false;
    const { lease } = this.#options;
    const { phase, handover } = this.#options.state();
    if (last?.inRecovery === false) return lease.live && lease.open;
    // It waits for the others, and what they decide is a change of the committed state.
    if (phase.kind !== "steady" && last?.replayDone === true && !isStreaming) return true;
    // A switchover waits for this node's position.
    return followsQuietly && phase.kind === "steady" && handover === null;
  }

  #noteRest(action: NodeAction): void {
    const restMs = action.type === "none" ? (action.againInMs ?? 0) : 0;
    this.#restsUntilMs = this.#options.clock.now() + restMs;
  }

  #tellUrgent(): void {
    const urgent = this.#stopWaiting === null ? null : this.#urgent();
    if (urgent !== null) this.#stopWaiting?.(urgent);
  }

  async #run(): Promise<void> {
    this.#again = false;
    this.#hasNewState = false;
    if (this.serverGone) {
      if (this.#rebuildAsked && !this.leaving) await this.#rebuildAtNextStart();
      this.pledger.reportNoPosition(
        this.rejoining ? this.#shutdown.report() : { kind: "unable", why: "the server is down" },
      );
      // An agent that has nothing to look at is no agent that hangs.
      this.#steppedAtMs = this.#options.clock.now();
      return;
    }
    if (this.#urgent() === null) await this.#lookUnlessUrgent();
    if (this.#watch.last?.reachable) await this.#promoter.noteTimeline();
    if (this.#watch.heldByArchiveForMs >= archivePatienceMs) this.#leaveHangingArchive();
    this.#raiseSettings();
    const action = this.#urgent() ?? this.#decide();
    this.#action = action.type;
    this.#noteRest(action);
    if (this.#rebuildAsked && action.type !== "rejoin") this.#refuseRebuild();
    await this.#perform(action);
    this.#steppedAtMs = this.#options.clock.now();
  }

  /** Only a start helps, and after it no archive is read. */
  #leaveHangingArchive(): void {
    if (this.leaving) return;
    this.#options.log.warning(
      "replay hangs in a restore_command that does not end: starting this server again without it",
    );
    this.restartServer();
  }

  /** Until a start, which raises them, readers see old data, and a failover would have to wait for all that is not replayed. */
  #raiseSettings(): void {
    const { selfId, gossip, log } = this.#options;
    const waitedMs = this.#watch.lowerThanPrimaryForMs;
    const input = { selfId, gossip, state: this.#options.state(), now: this.#options.clock.now() };
    if (waitedMs === 0 || this.leaving || !isTurnToRestart(input, waitedMs)) return;
    const names = this.#watch.last?.lowerThanPrimary.join(", ");
    log.warning(
      `PostgreSQL has paused replay, since the primary has more ${names}: starting this server again with as much`,
    );
    this.restartServer();
  }

  /** A server that ends at each start, since its files are damaged: nothing else brings it back. */
  async #rebuildAtNextStart(): Promise<void> {
    const action = this.#decide();
    if (action.type === "rejoin") await this.#perform(action);
    else this.#refuseRebuild();
  }

  #refuseRebuild(): void {
    this.#rebuildAsked = false;
    this.#options.log.warning("the new copy that was asked for is not made: this is no standby of an open primary now");
  }

  /** What is to be done by the last look, if it does not wait for another one. */
  #urgent(): NodeAction | null {
    if (this.#watch.isDoubtful || this.#watch.last?.reachable !== true) return null;
    const action = this.#decide();
    return isUrgent(action, this.#action, this.#options.state()) ? action : null;
  }

  /** A look that is under way when something urgent is committed is not waited for: it may take a new connection. */
  async #lookUnlessUrgent(): Promise<void> {
    const { phase, handover } = this.#options.state();
    const isRoutine = phase.kind === "steady" && handover === null && this.#action === "none";
    try {
      await this.#unlessUrgent(this.#watch.look(isRoutine));
    } finally {
      this.#watch.dropPending();
    }
  }

  /** Waits for `work` until something urgent is due, one of `types` if they are named. @returns undefined when it came first */
  async #unlessUrgent<T>(work: Promise<T>, ...types: ReadonlyArray<NodeAction["type"]>): Promise<T | undefined> {
    const stopped = new Promise<undefined>((resolve) => {
      this.#stopWaiting = ({ type }) => {
        if (types.length === 0 || types.includes(type)) resolve(undefined);
      };
    });
    try {
      return await Promise.race([work, stopped]);
    } finally {
      this.#stopWaiting = null;
    }
  }

  #decide(): NodeAction {
    const { lease, selfId, driver, readBarrier, quorumStatus } = this.#options;
    const state = this.#options.state();
    const record = this.record;
    const seen = this.#watch.last;
    return decideNode({
      rebuildAsked: this.#rebuildAsked,
      now: this.#options.clock.now(),
      selfId,
      state,
      removedAt: driver.status().removedAt,
      caughtUp: readBarrier.caughtUp,
      pledge: record.pledge,
      pointedAt: record.pointedAt,
      promotedUnder: record.promotedUnder,
      promotedElsewhere: record.isPromotedInThisBoot ? null : { ledForMs: quorumStatus.ledForMs },
      server: {
        reachable: seen?.reachable ?? false,
        rejectingForMs: this.#watch.rejectingForMs,
        inRecovery: seen?.inRecovery ?? null,
        timeline: seen?.timeline ?? null,
        replayLsn: seen?.replayLsn ?? null,
        markerToken: seen?.markerToken ?? null,
        followingToken: this.#upstream.token,
        followsUnknown: this.#upstream.isUnknown,
        streaming: this.#watch.isStreaming,
        receiverWaitsForMs: this.#watch.receiverWaitsForMs,
        standsStillForMs: this.#watch.standsStillForMs,
        upstreamLacksWal: this.#upstream.lacksWal(),
        replayDone: seen?.replayDone ?? false,
        rejoining: record.rejoinUnder(seen?.markerToken ?? null) !== null,
      },
      lease: { token: lease.token, live: lease.live, open: lease.open },
      sync: this.#syncList.known(state, seen),
      pledgedFor: this.pledger.pledgedFor,
      reportedFor: this.pledger.reportedFor,
      currentForMs: this.#current.knownForMs(state, this.#options.clock.now()),
    });
  }

  async #perform(action: NodeAction): Promise<void> {
    if (this.leaving) {
      this.#shutdown.insist();
      if (action.type === "pledge") this.#options.router.sendReport(action.token, this.#shutdown.report());
      return;
    }
    const isFailover = this.#options.state().phase.kind !== "steady";
    if ((action.type !== "none" || isFailover) && action.text !== "" && action.text !== this.#lastText) {
      this.#options.log.info(action.text);
    }
    this.#lastText = action.text;
    await this.#act(action);
  }

  async #act(action: NodeAction): Promise<void> {
    switch (action.type) {
      case "pledge":
        return this.pledger.answer(action);
      case "promote":
        return this.#promoter.promote(action);
      case "follow":
        return this.#follow(action);
      case "rejoin":
        return this.#rejoin(action);
      case "leave":
        return this.#leave();
      case "demote":
        return this.#shutdown.demote();
      case "release":
        return this.#release(action);
      case "handover":
        return this.#handOver(action.token);
      case "setSyncList":
        return this.#promoter.setSyncList(action.list);
      case "mark":
        return this.#promoter.mark(action.token, action.parent);
      case "proveSyncList":
        return this.#proveSyncList(action);
      case "open":
        await this.#promoter.open(action);
        return;
      case "settle":
        return this.propose({
          type: "settleSetChange",
          token: action.token,
          version: action.version,
          lsn: action.lsn,
        });
      case "none":
        return this.#upstream.keep();
    }
  }

  async #proveSyncList({ token, list }: ActionOf<"proveSyncList">): Promise<void> {
    const prove = () => this.#syncList.prove(list, () => !this.#again && !this.#hasNewState);
    if (await this.#promoter.unlessBlocked(token, prove)) this.#again = true;
  }

  /** As a pledge ends it, with its proof: nothing more comes from the cluster. */
  async #leave(): Promise<void> {
    const { server } = this.#options;
    if (this.#watch.last?.rejecting) await server.followUnasked(null);
    else await server.pledge({ waitLsn: null, waitMs: 0, deadlineMs: 5000 });
  }

  async #release({ token, text }: ActionOf<"release">): Promise<void> {
    this.#options.lease.forget();
    await this.#options.link.expire();
    await this.propose({ type: "release", token, shutdownLsn: null, text });
  }

  async #rejoin(action: ActionOf<"rejoin">): Promise<void> {
    const { rejoinGivenUp, log } = this.#options;
    const isRetry = rejoinGivenUp === formatToken(action.token) && !this.#rebuildAsked;
    if (isRetry && this.#options.clock.now() - this.#startedAtMs < retryRejoinMs) {
      log.debug(
        "the rejoin was given up a moment ago, since no server to rejoin from was found; waiting before the next",
      );
      return;
    }
    if (!(await this.#canRejoinFrom(action.primary, this.#options.network.whyNoPrimary))) return;
    // After a failed copy, keep serving readers until its cause is gone.
    const hasCopyFailed = action.method === "rebuild" && isRetry;
    if (hasCopyFailed && !(await this.#canRejoinFrom(action.primary, this.#options.network.whyNotCopyable))) return;
    const unfinished = this.record.rejoinUnder(this.#watch.last?.markerToken ?? null);
    // First of all, while the WAL that is lost is still here. It may take long, and the next failover may need this position.
    await this.#unlessUrgent(this.#tellLoss(action.loss ?? null));
    if (!tokensEqual(this.#options.state().current, action.token)) return;
    // Durable first: until the new marker is here, this node's WAL counts for nothing that it had acknowledged before.
    await this.record.saveRejoin(action.token);
    try {
      await this.#shutdown.rejoin(action, unfinished);
    } catch (error) {
      // Nothing was written, and nothing is destroyed: the next primary may have to be this node.
      if (isFullDisk(error)) await this.record.saveRejoin(unfinished ?? { term: 0, index: 0 });
      throw error;
    }
    this.#rebuildAsked = false;
  }

  /** A primary may be gone and no other one chosen, for want of a majority or by a pause: readers would be cut off for nothing. */
  async #canRejoinFrom({ name, dsn }: Member, whyNot: (dsn: string) => Promise<string | null>): Promise<boolean> {
    const why = await this.#unlessUrgent(whyNot(dsn));
    if (typeof why === "string") {
      this.#problems.tell(`this server goes on until ${name} can be rejoined from: ${why}`);
      this.#restsUntilMs = this.#options.clock.now() + askAgainMs;
    }
    return why === null;
  }

  /** What of this node's own tenure is lost. Nothing waits for it but a rejoin, which destroys what is counted. */
  async #tellLoss(claim: LossClaim | null): Promise<void> {
    if (claim === null) return;
    const { server, log, selfId } = this.#options;
    const { token, lost, fromLsn, endLsn } = claim;
    const isNothing = compareLsn(fromLsn, endLsn) === 0;
    const transactions = isNothing
      ? 0
      : await server.countCommits(claim, countMs).catch((error: unknown) => {
          log.warning(`the transactions that were lost could not be counted: ${describeError(error)}`);
          return null;
        });
    await this.propose({ type: "loss", token, lost, node: selfId, fromLsn, endLsn, transactions });
  }

  async #follow({ token, primary, loss }: ActionOf<"follow">): Promise<void> {
    if (loss !== null && loss !== undefined) {
      this.#tellLoss(loss).catch((error: unknown) =>
        this.#problems.tell(`what was lost could not be told: ${describeError(error)}`),
      );
    }
    const { pointedAt } = this.record;
    if (tokensEqual(pointedAt, token)) return this.#upstream.pointAt(token, primary.dsn);
    const receivedLsn = this.#upstream.token === null ? undefined : this.#watch.last?.receiveLsn;
    await this.record.savePointedAt(token);
    try {
      await this.#upstream.pointAt(token, primary.dsn, receivedLsn);
    } catch (error) {
      const isAsBefore = error instanceof ServerError && error.code === "NOT_POINTED";
      if (isAsBefore && pointedAt !== null) await this.record.savePointedAt(pointedAt);
      throw error;
    }
    this.#options.hooks.roleChanged("standby", token);
  }

  async #handOver(token: Token): Promise<void> {
    const { members } = this.#options.state();
    const others =
      this.#watch.last?.standbys.filter(({ slotName }) => !members.some(({ id }) => isSlotOf(id, slotName))) ?? [];
    if (!(await prepareHandover(this.#options, token))) return;
    const shutdownLsn = await this.#shutdown.handOver(others.map(({ pid }) => pid));
    if (shutdownLsn === null) return;
    this.#options.exitNotice.ended(token, shutdownLsn);
    await this.#options.exitNotice.answered();
    const text = `${this.#options.selfName} shut down at ${shutdownLsn} for the switchover`;
    await this.propose({ type: "release", token, shutdownLsn, text });
  }

  /** A refusal is only logged, because the next pass decides again. */
  async propose(command: CommandBody): Promise<void> {
    const outcome = await this.#options.submit(command);
    if (!outcome.ok) this.#options.log.warning(`${command.type} was not accepted: ${outcome.message}`);
  }
}
