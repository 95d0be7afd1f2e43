/**
 * Stops this node's server, and keeps it from starting, while the cluster is stopped or the node's data is outdated. The
 * server refuses to start with a hold in its lifecycle record. `prepare` then runs a blocked agent (`blocked-agent.ts`), whose verdict alone lifts it.
 * Enforces invariant old-generation-is-dead.
 */

import { describeError } from "../../control/errors.js";
import { finalLsn, hasStoppedWriting, holdText, isOutdated } from "../../control/generation/rules.js";
import { activeOperation } from "../../control/operations/progress.js";
import type { ClusterStop } from "../../control/state/generation.js";
import { currentHolder } from "../../control/state/queries.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { newerToken } from "../../control/values/token.js";
import type { Lifecycle } from "../../lifecycle/record.js";
import type { Verdict } from "../../lifecycle/verdict.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { StateStore } from "../environment.js";
import type { Reconciler } from "../failover/reconciler.js";
import { sleep } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { NodeRecord } from "../server/node-record.js";
import type { RestartInPlace } from "../server/restart-in-place.js";
import type { ServerStatus } from "../server/status.js";

export interface StartBlockerOptions extends NodeContext {
  readonly store: Pick<StateStore, "updateLifecycle">;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly server: Pick<LocalServer, "terminateReaders">;
  readonly inPlace: Pick<RestartInPlace, "plan">;
  readonly record: NodeRecord;
  readonly serverStatus: ServerStatus;
  readonly reconciler: Pick<Reconciler, "switchover" | "restartServer" | "kick">;
}

/** How long the leader is asked to wait for the primary after an abort, if its blocked agent does not come up. */
const restartWaitMs = 60_000;
/** A standby that makes no progress towards the primary's shutdown checkpoint stops after this long. */
const replayTimeoutMs = 10_000;
const replayPollMs = 20;
const readerGraceMs = 250;

export class StartBlocker {
  readonly #options: StartBlockerOptions;
  readonly #conclude: (verdict: Verdict) => void;
  readonly #problems: Problems;
  /** The recorded hold; null if there is none. */
  #text: string | null = null;

  constructor(options: StartBlockerOptions, conclude: (verdict: Verdict) => void) {
    this.#options = options;
    this.#conclude = conclude;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  load({ hold }: Lifecycle): void {
    this.#text = hold ?? null;
  }

  get isWritten(): boolean {
    return this.#text !== null;
  }

  /** The first token of the newest generation. One peer's word suffices, so a node without a majority learns it too. */
  get generation(): Token | undefined {
    const { state, gossip } = this.#options;
    let newest = state().generation?.token ?? null;
    for (const heard of gossip.values()) newest = newerToken(newest, heard.gossip.generation ?? null);
    return newest ?? undefined;
  }

  /** True unless this node's data is known to belong to the newest generation. */
  get mayBeOutdated(): boolean {
    const { record, serverStatus, config } = this.#options;
    const { lastMarker, observation } = serverStatus;
    return modeOf(config()).hasData && isOutdated(this.generation, record, observation?.markerToken ?? lastMarker);
  }

  /** True if this node's data is known to belong to an earlier generation. */
  get isOutdated(): boolean {
    const { record, serverStatus } = this.#options;
    const { lastMarker, serverGone } = serverStatus;
    // Only the marker can tell for a node that has never followed a primary.
    const hasRecord = record.pointedAt !== null || record.promotedUnder !== null;
    return this.mayBeOutdated && (hasRecord || serverGone || lastMarker !== undefined);
  }

  /** Why the server must not start, or null. */
  get reason(): string | null {
    return this.#stop !== undefined || this.isOutdated ? holdText(this.#options.state(), this.generation) : this.#text;
  }

  /** Call regularly, and after every change of the state. */
  poll(): void {
    if (this.reason !== null) this.#act();
  }

  /** Records the current reason as the hold. */
  async write(): Promise<void> {
    const text = holdText(this.#options.state(), this.generation);
    if (text === this.#text) return;
    await this.#options.store.updateLifecycle((record) => ({ ...record, hold: text }));
    this.#text = text;
  }

  /** The stop that is in force. Undefined until the log has caught up, because a restarted agent replays old stops. */
  get #stop(): ClusterStop | undefined {
    const { state, readBarrier, config } = this.#options;
    return readBarrier.caughtUp && modeOf(config()).hasData ? state().stop : undefined;
  }

  readonly #act = singleFlight(() =>
    this.#step().catch((error: unknown) => this.#problems.warn(`could not stop the server: ${describeError(error)}`)),
  );

  async #step(): Promise<void> {
    const { state, selfId, serverStatus, config } = this.#options;
    const { isBlocked, isRejoining, votesOnly } = modeOf(config());
    const stop = this.#stop;
    if (isBlocked) return;
    if (votesOnly && !isRejoining) {
      const hold = this.reason;
      if (hold !== null) this.#conclude({ kind: "hold", hold });
    } else if (serverStatus.serverGone || serverStatus.leaving) {
      // During a rejoin, this hold takes effect if the rejoin fails.
      if (stop !== undefined || this.isOutdated) await this.write();
    } else if (this.isOutdated) {
      await this.#stopServer("its data is from before the last restore or upgrade");
    } else if (stop === undefined) {
      // The stop is over, but the hold remains. Restart, because only a blocked agent may lift it.
      this.#restart("the last agent has begun to stop it");
    } else if (currentHolder(state()) === selfId || serverStatus.observation?.inRecovery === false) {
      await this.#stopPrimary(stop);
    } else if (hasStoppedWriting(state())) {
      if (stop.awaitsReplay) await this.#awaitReplay();
      await this.#stopFor(stop);
    }
  }

  async #stopPrimary(stop: ClusterStop): Promise<void> {
    const { reconciler, state, submit } = this.#options;
    const check = () => {
      if (!this.#isInForce(stop)) throw new Error("the operation has ended");
    };
    const shutDown = () => this.#stopFor(stop, true);
    const draining = stop.isForced ? null : reconciler.switchover.drainForRestart(stop.drain, shutDown, check);
    if (draining === null) return shutDown();
    await draining.catch(async (error: unknown) => {
      const operation = activeOperation(state());
      if (operation === undefined || !this.#isInForce(stop)) return;
      const step = { operation: operation.id, index: operation.reports.length };
      const hint = "End those sessions, or try again with a longer --drain-timeout or with --force.";
      const failure = { code: "cancelled", message: describeError(error), hint, isRefusal: false };
      await submit({ type: "abortOperation", step, failure });
    });
  }

  async #stopFor(stop: ClusterStop, isPrimary = false): Promise<void> {
    if (!this.#isInForce(stop)) return;
    await this.write();
    // The primary keeps its token, so that it can continue without recovery if the operation is aborted.
    if (isPrimary) await this.#options.inPlace.plan(restartWaitMs);
    this.#restart(`operation ${stop.operation} has stopped the cluster`);
  }

  /** The server stops even if the hold cannot be recorded. */
  async #stopServer(why: string): Promise<void> {
    await this.write().finally(() => this.#restart(why));
  }

  #restart(why: string): void {
    this.#options.log.info(`stopping this server because ${why}`);
    this.#options.reconciler.restartServer();
  }

  #isInForce({ operation }: ClusterStop): boolean {
    return this.#options.state().stop?.operation === operation;
  }

  async #awaitReplay(): Promise<void> {
    const { state, reconciler, serverStatus, clock, server } = this.#options;
    let endedAtMs = clock.now();
    let last = { lsn: "0/0", atMs: clock.now() };
    while (state().stop !== undefined && !serverStatus.serverGone && clock.now() - last.atMs < replayTimeoutMs) {
      const lsn = serverStatus.observation?.replayLsn ?? last.lsn;
      if (compareLsn(lsn, finalLsn(state()) ?? "0/0") >= 0) return;
      if (lsn !== last.lsn) last = { lsn, atMs: clock.now() };
      if (clock.now() - endedAtMs >= readerGraceMs) {
        // Terminate readers, because a query can delay replay and the stop is about to end it anyway.
        await server.terminateReaders().catch(() => 0);
        endedAtMs = clock.now();
      }
      reconciler.kick();
      await sleep(clock, replayPollMs);
    }
  }
}
