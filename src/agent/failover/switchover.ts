/**
 * The primary's part in every kind of switchover: checkpoints, the `pre_switchover` hook, draining, shutdown and release. The
 * primary keeps its lease until the shutdown, so a cancellation at any earlier step ends no session.
 */

import { describeError } from "../../control/errors.js";
import {
  candidateLimitMs,
  drainTimeoutMs,
  isCheckpointWorthwhile,
  notReadyFor,
} from "../../control/failover/switchover.js";
import type { SwitchoverProgress } from "../../control/peers/gossip.js";
import { refusalForUnloggedRows, whyTargetWouldLose } from "../../control/server/automatic-switchover.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { CommandBody } from "../../control/state/entries.js";
import { describeDrainTimeout } from "../../control/state/history-texts.js";
import type { DrainOptions } from "../../control/state/planned.js";
import type { Lsn } from "../../control/values/lsn.js";
import { tokensEqual } from "../../control/values/token.js";
import { isUnable, unableBecause } from "../../control/values/unable.js";
import type { OpenTransaction } from "../../postgres/access/open-transactions.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster } from "../environment.js";
import { CommandError } from "../errors.js";
import type { Cancellation } from "../runtime/cancellation.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import type { Hooks } from "../server/hooks.js";
import type { ServerMonitor } from "../server/monitor.js";
import { consumersOf, type Shutdown } from "../server/shutdown.js";
import { surveyUnlogged } from "../server/unlogged.js";
import type { ExitNotice } from "./exit-notice.js";

export interface SwitchoverOptions extends NodeContext {
  readonly server: Pick<LocalServer, "checkpoint" | "holdTransactions" | "openTransactions" | "describeUnlogged">;
  readonly postmaster: Pick<Postmaster, "unloggedFiles">;
  readonly hooks: Pick<Hooks, "preSwitchover" | "repeatRole">;
  readonly poolers: DrainParticipants;
  readonly retention: { beforeSwitchover(): Promise<void> };
  readonly health: { readonly wantsToLeave: boolean };
  readonly exitNotice: Pick<ExitNotice, "ended">;
  readonly serverMonitor: Pick<ServerMonitor, "last" | "poll">;
  readonly shutdown: Pick<Shutdown, "stopForSwitchover">;
  readonly cancellation: Cancellation;
  /** Like `submit`, but a refusal is only logged. */
  readonly propose: (command: CommandBody) => Promise<void>;
}

type SwitchoverRequest = NonNullable<ControlState["handover"]>;

/** Programs that hold their clients back while the primary drains. */
export interface DrainParticipants {
  /** False while some may not have found this agent yet. */
  readonly areKnown: boolean;
  connected(): string[];
  /** Those that may still send a transaction. */
  undrained(): string[];
}

/**
 * Report a checkpoint as waiting after this long without progress. An active one reports progress about once a second.
 */
const idleCheckpointMs = 5000;
const pollMs = 10;
const observeEveryMs = 500;
/** How long the server holds back new transactions. Every poll renews the hold, so it expires if this agent dies. */
const transactionHoldMs = 2000;
const namedSessions = 5;

class DrainTimeout extends Error {}

export class Switchover {
  readonly #options: SwitchoverOptions;
  #progress: SwitchoverProgress | null = null;
  #isRestarting = false;
  #observedAtMs = 0;
  #candidateSeenAtMs = 0;
  /**
   * The entry that cancels a failed switchover. It is kept so that proposing it again does not pause the clients again.
   */
  #failure: { readonly atIndex: number; readonly entry: CommandBody } | null = null;

  constructor(options: SwitchoverOptions) {
    this.#options = options;
  }

  /** Gossiped. The leader does not time out a switchover while the primary reports this. */
  get progress(): SwitchoverProgress | null {
    return this.#progress;
  }

  async run(): Promise<void> {
    const { state, log, selfName, propose, cancellation } = this.#options;
    const { handover } = state();
    if (handover === null || this.#isRestarting) return;
    const { from, atIndex } = handover;
    const isCanceled = () => state().handover?.atIndex !== atIndex;
    if (this.#failure?.atIndex !== atIndex) {
      const failure = await cancellation
        .run(isCanceled, (signal) => this.#prepare(handover, signal))
        .then(
          () => null,
          (error: unknown) => ({ error }),
        );
      if (failure === null) return this.#stop(handover);
      if (isCanceled()) return log.info("the switchover was canceled before this server was stopped");
      const text = `The switchover was canceled: ${describeError(failure.error)}. Node "${selfName}" remains the primary.`;
      const cause = failure.error instanceof DrainTimeout && ({ fact: { kind: "drainTimeout" } } as const);
      this.#failure = { atIndex, entry: { type: "cancelHandover", from, text, ...cause } };
      log.warning(text);
    }
    await propose(this.#failure.entry);
  }

  /** @throws why the switchover cannot continue, after releasing all clients */
  async #prepare({ from, drain }: SwitchoverRequest, signal: AbortSignal): Promise<void> {
    const { server, hooks, poolers, health, config, log, sendGossip, clock } = this.#options;
    const isForced = drain?.force === true || health.wantsToLeave;
    const failUnlessForced = (failure: Error | null) => {
      if (failure === null) return;
      if (!isForced) throw failure;
      log.warning(`forcing the switchover although ${failure.message}`);
    };
    this.#observedAtMs = clock.now();
    this.#candidateSeenAtMs = clock.now();
    let hook: AbortController | null = null;
    try {
      while (!poolers.areKnown) await this.#nextPoll(signal);
      const requireNoUnloggedRows = await this.#guardUnloggedRows(signal);
      await this.#await(this.#options.retention.beforeSwitchover(), signal);
      await this.#checkpoint(signal);
      if (config().preSwitchover) {
        hook = new AbortController();
        this.#report("running pg_replica.pre_switchover");
        const why = await this.#await(hooks.preSwitchover(from, hook.signal), signal);
        failUnlessForced(why === null ? null : new Error(why));
      }
      const timeoutMs = drainTimeoutMs(drain, config().drainTimeoutMs, poolers.connected().length > 0);
      if (timeoutMs > 0) failUnlessForced(await this.#drain(timeoutMs, () => this.#nextPoll(signal)));
      await requireNoUnloggedRows?.();
      signal.throwIfAborted();
      const why = this.#whyNoCandidate();
      if (why !== null) throw new Error(why);
      this.#progress = null;
    } catch (error) {
      // Release the clients. An error can be ignored, because the hold expires by itself.
      if (this.#progress?.draining) server.holdTransactions(0).catch(() => undefined);
      this.#progress = null;
      sendGossip();
      hook?.abort();
      if (hook !== null) hooks.repeatRole();
      throw error;
    }
  }

  /**
   * Throws if unlogged tables have rows that this switchover must keep. Returns the check to repeat after the drain, or null if
   * there are no such tables, so that clients do not wait for a scan. A scan has no time limit, because a large database needs long.
   */
  async #guardUnloggedRows(signal: AbortSignal): Promise<(() => Promise<unknown>) | null> {
    const refusal = refusalForUnloggedRows(this.#options.state());
    if (refusal === null) return null;
    this.#report("looking for unlogged tables");
    const requireNoRows = async () => {
      const { hasRelations, data } = await this.#await(surveyUnlogged(this.#options), signal);
      if (data.length > 0) throw new Error(refusal);
      return hasRelations;
    };
    return (await requireNoRows()) ? requireNoRows : null;
  }

  /**
   * Drains for a restart in place and then calls `stop`. Rejects with the cause, after releasing all clients, if the restart is
   * canceled. Returns null without calling `stop` if no drain is wanted.
   * @param check throws if the restart is no longer wanted
   */
  drainForRestart(
    drain: DrainOptions | undefined,
    stop: () => Promise<void>,
    check?: () => void,
  ): Promise<void> | null {
    const { server, poolers, config, state, clock, log, sendGossip } = this.#options;
    if (this.#isRestarting)
      throw new CommandError("in-progress", "a restart is already waiting for transactions to finish");
    const timeoutMs = drainTimeoutMs(drain, config().drainTimeoutMs, poolers.connected().length > 0);
    if (timeoutMs === 0) return null;
    const { current } = state();
    const nextPoll = async () => {
      await sleep(clock, pollMs);
      if (state().handover !== null || !tokensEqual(state().current, current))
        throw new Error("a change of primary has begun");
      check?.();
    };
    const run = async () => {
      this.#isRestarting = true;
      try {
        const failure = await this.#drain(timeoutMs, nextPoll);
        if (failure !== null && drain?.force !== true) throw failure;
        if (failure !== null) log.warning(`forcing the restart although ${failure.message}`);
        await stop();
      } catch (error) {
        log.warning(`the restart was canceled: ${describeError(error)}`);
        server.holdTransactions(0).catch(() => undefined);
        throw error;
      } finally {
        this.#isRestarting = false;
        this.#progress = null;
        sendGossip();
      }
    };
    return run();
  }

  async #stop({ from: token }: SwitchoverRequest): Promise<void> {
    const { state, exitNotice, selfName, serverMonitor, shutdown, propose } = this.#options;
    const shutdownLsn = await shutdown.stopForSwitchover(consumersOf(state(), serverMonitor.last));
    if (shutdownLsn === null) return;
    exitNotice.ended(token, shutdownLsn);
    const text = `Node ${selfName} shut down for the switchover.`;
    await propose({ type: "release", token, shutdownLsn, text });
  }

  /**
   * Runs checkpoints until another would gain little. Clients wait while the shutdown checkpoint writes every buffer
   * dirtied since the last checkpoint began. On a busy server, each further round is shorter and so leaves less to
   * write.
   */
  async #checkpoint(signal: AbortSignal): Promise<void> {
    const { server, clock, health } = this.#options;
    const roundsMs: number[] = [];
    let previousLsn: Lsn | null = null;
    do {
      const startMs = clock.now();
      let text = "writing a checkpoint";
      let advancedAtMs = startMs;
      this.#report(text);
      const written = server.checkpoint((buffersLeft) => {
        advancedAtMs = clock.now();
        text = `writing a checkpoint: ${buffersLeft > 0 ? `${buffersLeft} buffers left` : "syncing files"}`;
      }, signal);
      const lsn = await this.#await(written, signal, () =>
        this.#report(
          clock.now() - advancedAtMs > idleCheckpointMs ? "writing a checkpoint: waiting for the checkpointer" : text,
        ),
      );
      // After the first round, wait only for replay of the previous checkpoint. Replay positions arrive by gossip, and
      // dirty buffers pile up during the wait.
      await this.#awaitReplay(previousLsn ?? lsn, signal);
      previousLsn = lsn;
      roundsMs.push(clock.now() - startMs);
      // Stop after one round if the primary is leaving for its health. It may lack the space for more full-page writes.
    } while (isCheckpointWorthwhile(roundsMs) && !health.wantsToLeave);
  }

  /**
   * Waits until a candidate has replayed `lsn`. The limit applies even while replay advances, because a candidate that
   * needs longer would keep clients waiting after the shutdown.
   */
  async #awaitReplay(lsn: Lsn, signal: AbortSignal): Promise<void> {
    const { clock, state } = this.#options;
    const untilMs = clock.now() + candidateLimitMs(state().leaseMs);
    for (let why = this.#whyNoCandidate(lsn); why !== null; why = this.#whyNoCandidate(lsn)) {
      if (clock.now() >= untilMs) throw new Error(why);
      this.#report("waiting for the candidate to replay the checkpoint");
      await this.#nextPoll(signal);
    }
  }

  /** Returns what was still running at the timeout, or null. */
  async #drain(timeoutMs: number, nextPoll: () => Promise<void>): Promise<Error | null> {
    const { clock, server, poolers } = this.#options;
    // The first run of this query loads catalogs. Get that done before any client waits.
    await server.openTransactions().catch(() => undefined);
    const untilMs = clock.now() + timeoutMs;
    this.#report("waiting for running transactions to finish", true);
    // Drain the poolers first. A pooler could never finish pausing if the server held back one of its transactions.
    while (poolers.undrained().length > 0 && clock.now() < untilMs) await nextPoll();
    const late = poolers.undrained();
    for (; ; await nextPoll()) {
      const open = await server
        .holdTransactions(transactionHoldMs)
        .then(() => server.openTransactions())
        .catch(unableBecause);
      if (!isUnable(open) && open.length + late.length === 0) return null;
      if (clock.now() < untilMs) continue;
      if (isUnable(open)) return new Error(`running transactions could not be listed: ${open.why}`);
      return new DrainTimeout(describeDrainTimeout(timeoutMs, describeBlockers(open, late)));
    }
  }

  /** Stops waiting when the switchover is canceled. The work itself continues. */
  async #await<T>(work: Promise<T>, signal: AbortSignal, onPoll?: () => void): Promise<T> {
    const done = work.then((value) => ({ value }));
    for (;;) {
      const result = await withTimeout(this.#options.clock, 10 * pollMs, done);
      await this.#check(signal);
      if (result !== undefined) return result.value;
      onPoll?.();
    }
  }

  async #nextPoll(signal: AbortSignal): Promise<void> {
    await sleep(this.#options.clock, pollMs);
    await this.#check(signal);
  }

  /**
   * Throws if the switchover was canceled, or has had no candidate for too long. It must not wait indefinitely, because
   * it blocks changes of the synchronous set.
   */
  async #check(signal: AbortSignal): Promise<void> {
    const { clock, state } = this.#options;
    if (clock.now() - this.#observedAtMs >= observeEveryMs) {
      // Poll the server here, because the reconciler is waiting for this action and does not.
      await this.#options.serverMonitor.poll();
      this.#observedAtMs = clock.now();
    }
    signal.throwIfAborted();
    const why = this.#whyNoCandidate();
    if (why === null) this.#candidateSeenAtMs = clock.now();
    else if (clock.now() - this.#candidateSeenAtMs >= candidateLimitMs(state().leaseMs)) throw new Error(why);
  }

  #whyNoCandidate(lsn: Lsn = "0/0"): string | null {
    const { clock, state, gossip, health } = this.#options;
    const input = { now: clock.now(), state: state(), gossip, lsn };
    return notReadyFor(input) ?? whyTargetWouldLose(input, health.wantsToLeave);
  }

  #report(text: string, draining = false): void {
    this.#progress = { text, draining };
    if (draining) this.#options.sendGossip();
  }
}

/** Lists the sessions and poolers that delay a drain. It omits query texts, because anyone can read the history. */
function describeBlockers(open: readonly OpenTransaction[], poolers: readonly string[]): string {
  const all = [
    ...open.map(
      ({ pid, user, database, application, state, seconds }) =>
        `process ${pid} (user "${user}", database "${database}", application "${application}", ${state}, open for ${seconds} s)`,
    ),
    ...poolers.map((name) => `proxy ${name}`),
  ];
  const more = all.length - namedSessions;
  return all.slice(0, namedSessions).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
