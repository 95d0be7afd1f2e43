/**
 * Takes the local server from the grant of a token to an open primary. In quorum mode each step after the marker is a
 * separate action.
 */

import { hasSet } from "../../control/durability/rules.js";
import { describeError } from "../../control/errors.js";
import type { NodeAction } from "../../control/failover/decisions.js";
import { disablesSubscriptions } from "../../control/failover/lineage/subscriptions.js";
import type { PromotionWait } from "../../control/peers/gossip.js";
import type { SyncList } from "../../control/state/durability.js";
import type { CommandBody } from "../../control/state/entries.js";
import { promotionOf } from "../../control/state/queries.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { formatToken, tokensEqual } from "../../control/values/token.js";
import { ServerError } from "../../postgres/errors.js";
import { adoptionFile } from "../../postgres/state-files.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { StateStore } from "../environment.js";
import type { Link } from "../link.js";
import type { GossipTable } from "../peers/gossip.js";
import type { Retention } from "../retention/retention.js";
import { withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import type { ConnectionHold } from "../server/connection-hold.js";
import type { Hooks } from "../server/hooks.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import type { SlotKeeper } from "../server/slots.js";
import type { SyncStandbys } from "../server/sync-standbys.js";

export interface PromoterOptions extends NodeContext {
  readonly server: Pick<LocalServer, "promote" | "writeMarker" | "archivedTimelines">;
  readonly link: Pick<Link, "expire" | "allowRepair">;
  readonly lease: LeaseKeeper;
  readonly store: Pick<StateStore, "readFile">;
  readonly hooks: Hooks;
  readonly connectionHold: Pick<ConnectionHold, "promoting">;
  readonly gossipTable: Pick<GossipTable, "newestTimeline">;
  readonly slots: Pick<SlotKeeper, "maintain">;
  readonly retention: Pick<Retention, "takeOver" | "beforeSwitchover">;
  readonly record: NodeRecord;
  readonly serverMonitor: ServerMonitor;
  readonly syncList: SyncStandbys;
  /** Why this server is not fit to stay primary, or null. */
  readonly unfit: () => string | null;
  /** Like `submit`, but a refusal is only logged. */
  readonly propose: (command: CommandBody) => Promise<void>;
  /** Asks the reconciler for another pass. */
  readonly onPassDue: () => void;
  /** Tells the proxies what has changed. */
  readonly wakeClients: () => void;
}

/** Time allowed for disconnecting the standbys of a restarted primary, which takes tens of milliseconds each. */
const dismissTimeoutMs = 1000;
/** Interval between attempts to write a blocked marker. Each failed attempt is an error in the server log. */
const blockedRetryMs = 1000;

const advancingReason =
  "PostgreSQL is still ending recovery, which takes long with many unlogged tables or slow storage";

/** The new timeline and its switch point. */
interface Fork {
  readonly timeline: number;
  readonly forkLsn: Lsn;
}

export class Promoter {
  readonly #options: PromoterOptions;
  readonly #problems: Problems;
  #wait: PromotionWait | null = null;
  /** When the end of recovery, or a checkpoint that delays the synchronous list, was last seen to advance. */
  #advanced: { readonly token: Token; readonly atMs: number } | null = null;
  #blockedAtMs = Number.NEGATIVE_INFINITY;
  /** The token for which `pre_promote` has succeeded. The hook is not repeated if a later step is retried. */
  #approved: Token | null = null;

  constructor(options: PromoterOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /**
   * Acquires the lease, ends recovery, writes the marker and enables writes. In quorum mode, it stops at the marker.
   * Enforces invariant promotion-in-order.
   */
  async promote({ token, parent, list }: Extract<NodeAction, { type: "promote" }>): Promise<void> {
    const { lease, hooks, syncList, serverMonitor, onPassDue } = this.#options;
    // End recovery while the lease is being acquired, unless a later step could still refuse the promotion.
    const isSure = !hooks.mayVeto && (list === null || syncList.isInForce(list));
    const early = isSure && serverMonitor.last?.inRecovery !== false ? this.#endRecovery(token, parent) : null;
    // The error is rethrown where the promise is awaited.
    early?.catch(() => undefined);
    if (!tokensEqual(lease.token, token)) await lease.hold(token);
    // An agent that restarted while its primary stayed healthy only resumes the renewals.
    if (lease.open && this.#options.state().phase.kind === "steady") return;
    if (!(await lease.awaitLive(token, this.#timeoutMs))) {
      this.#problems.warn(`waiting for the lease of ${formatToken(token)} before this server is opened`);
      await early;
      return;
    }
    if (early === null && !(await this.#mayEndRecovery(token, list))) return;
    const fork = await (early ?? this.#endRecovery(token, parent));
    if (fork === null) return;
    if (list !== null) {
      // Observe the server again before the remaining actions, because the last observation predates the promotion.
      serverMonitor.markStale();
      // Standbys and clients are waiting for the marker, so write it without another observation.
      if (syncList.isInForce(list)) await this.#markAt(fork, token, parent);
      else onPassDue();
      return;
    }
    if (!(await this.#writeMarker(token, parent))) return;
    if (!(await this.open({ token, ...fork }))) this.#publishFork(token, fork);
  }

  /**
   * Takes the server out of recovery. Returns null if the token was replaced. This needs no lease, because the grant
   * rules out earlier leases and the fence rejects writes.
   */
  async #endRecovery(token: Token, parent: Token | null): Promise<Fork | null> {
    const { server, gossipTable, connectionHold } = this.#options;
    const isInRecovery = this.#options.serverMonitor.last?.inRecovery !== false;
    if (isInRecovery) connectionHold.promoting(token);
    if (isInRecovery && this.#wasPrimaryOf(parent)) await this.#dismissStandbys();
    if (isInRecovery) await this.#options.retention.takeOver(token, parent);
    // Wait for the archive's list of timelines if this agent has not seen the last primary write. A cluster that has
    // only just started may have been rolled back. A running cluster never waits for the archive.
    const archive = server.archivedTimelines;
    if (isInRecovery && archive && !this.#sawParent(token)) await archive.firstAnswer;
    // Save the token before promoting. If the server then restarts as a standby, the agent sees that the token was
    // used, and releases it instead of promoting a second time.
    await this.#options.record.savePromotion(token);
    if (!this.#isGranted(token)) return null;
    const parentTimeline = this.#timelineOf(parent);
    // Find the highest timeline ID in use, unless the server has left recovery and already has its own.
    const newestTimeline = isInRecovery
      ? Math.max(this.#knownTimeline, gossipTable.newestTimeline, archive?.newest ?? 1)
      : 1;
    for (;;) {
      try {
        return await server.promote(this.#timeoutMs, parentTimeline, newestTimeline, () => this.#noteAdvance(token));
      } catch (error) {
        // Keep waiting, and leave the timeout to the leader. Giving up here would make the server look restarted.
        if (!this.#isUnderWay(token, error) || !this.#isGranted(token)) throw error;
        this.#problems.warn(`still promoting this server: ${describeError(error)}`);
      }
    }
  }

  #noteAdvance(token: Token): void {
    this.#advanced = { token, atMs: this.#options.clock.now() };
  }

  /**
   * True if `error` only means that the promotion is slow. A repeated request can itself time out, because it creates a
   * file on storage that the promotion keeps busy.
   */
  #isUnderWay(token: Token, error: unknown): boolean {
    const code = error instanceof ServerError ? error.code : null;
    const hasAdvanced = tokensEqual(this.#advanced?.token ?? null, token);
    return code === "PROMOTION_NOT_DONE" || (code === "SERVER_DEADLINE" && hasAdvanced);
  }

  /** Returns false if the lease was lost or the marker is blocked. */
  async #writeMarker(token: Token, parent: Token | null): Promise<boolean> {
    const { server, selfName: node, config } = this.#options;
    const { markerKey } = config();
    if (!this.#stillHolds(token)) return false;
    const disables = disablesSubscriptions(this.#options.state(), parent);
    const marker = { token, parent, node, markerKey, ...(disables && { disablesSubscriptions: true }) };
    return this.unlessBlocked(token, () => server.writeMarker(marker).then(() => true));
  }

  /** Enables writes and proposes `opened`. Returns false if the server is unhealthy or the lease was lost. */
  async open({ token, timeline, forkLsn }: Fork & { readonly token: Token }): Promise<boolean> {
    const { lease, log, hooks, submit } = this.#options;
    const unfit = this.#options.unfit();
    if (unfit !== null) {
      this.#problems.warn(`not opening this server as primary: ${unfit}`);
      return false;
    }
    // The log learns of the opening only after the first commits. Until then, only this record shows that there may be any.
    if (hasSet(this.#options.state().durability)) await this.#options.record.saveOpening(token);
    // Tell the others now. If this host is lost before its next gossip, the lag of every standby would be unknown.
    this.#options.sendGossip();
    if (!this.#stillHolds(token) || !(await lease.enableWrites(token))) {
      this.#problems.warn(`the lease of ${formatToken(token)} was lost before the server was opened`);
      return false;
    }
    // Their clients need not wait for `opened` to commit, just as those that connect directly do not.
    this.#options.wakeClients();
    log.info(`this server is the primary under token ${formatToken(token)}, timeline ${timeline}`);
    hooks.roleChanged("primary", token);
    this.#problems.forget();
    this.#options.serverMonitor.forget();
    const sawParent = this.#sawParent(token);
    const outcome = await submit({ type: "opened", token, timeline, forkLsn, ...(sawParent && { sawParent }) });
    if (!outcome.ok) log.warning(`opened was not accepted: ${outcome.message}`);
    return true;
  }

  #sawParent(token: Token): boolean {
    const { state, gossip, selfId } = this.#options;
    const parent = promotionOf(state(), promotionOf(state(), token)?.parent ?? null);
    if (parent === undefined || parent.holder === selfId) return false;
    return tokensEqual(gossip.get(parent.holder)?.written?.token ?? null, parent.token);
  }

  // The separate steps of quorum mode

  async setSyncList(token: Token, list: SyncList): Promise<void> {
    await this.#options.syncList.set(list, this.#timeoutMs, () => this.#noteAdvance(token));
    this.#options.onPassDue();
  }

  async mark(token: Token, parent: Token | null): Promise<void> {
    const fork = await this.#options.server.promote(this.#timeoutMs, this.#timelineOf(parent));
    await this.#markAt(fork, token, parent);
  }

  /**
   * Writes the marker and proposes `marked`. The marker commits without waiting for standbys, because none streams from
   * this server until `marked` is in the Raft log.
   */
  async #markAt(fork: Fork, token: Token, parent: Token | null): Promise<void> {
    if (!(await this.#writeMarker(token, parent))) return;
    await this.#options.propose({ type: "marked", token, ...fork });
  }

  // What can delay or refuse a promotion

  /** Runs the hook and sets the synchronous standbys, so that the first commit already waits for them. Needs a live lease. */
  async #mayEndRecovery(token: Token, list: SyncList | null): Promise<boolean> {
    const { syncList, serverMonitor } = this.#options;
    if (serverMonitor.last?.inRecovery === false) return true;
    if (!(await this.#runPrePromote(token)) || !this.#stillHolds(token)) return false;
    // A server that rejects connections, or whose extension was dropped, cannot confirm the list until it is promoted. It
    // still opens only after the list is confirmed.
    const canProve = serverMonitor.last?.rejecting !== true && serverMonitor.last?.markerToken != null;
    const isTold = list === null || syncList.isInForce(list) || !canProve;
    if (!isTold) await syncList.set(list, this.#timeoutMs, () => this.#noteAdvance(token));
    return this.#stillHolds(token);
  }

  /** Returns true if there is no hook or it succeeds. Releases the lease if the hook fails. */
  async #runPrePromote(token: Token): Promise<boolean> {
    const { hooks, log } = this.#options;
    if (!hooks.mayVeto || tokensEqual(this.#approved, token)) return true;
    log.info("waiting for pg_replica.pre_promote before promoting this server");
    this.#wait = { token, reason: "pg_replica.pre_promote is running" };
    const result = await hooks.prePromote(token);
    this.#wait = null;
    if (result.kind === "approved") this.#approved = token;
    else if (result.kind === "refused") await this.#releaseAfterVeto(token, result.why);
    else log.warning("pg_replica.pre_promote was canceled because this node lost its lease");
    return result.kind === "approved";
  }

  async #releaseAfterVeto(token: Token, veto: string): Promise<void> {
    const { lease, log, link } = this.#options;
    log.warning(`not promoted: ${veto}`);
    lease.forget();
    // Record durably that this node may only release the token. If it held the token again while the release could
    // still commit, another node could be granted a lease while this one is live.
    await this.#options.record.renounce(token);
    await link.expire();
    // Leave the hook's output out of the history, which anyone can read. The output may quote the command's secrets.
    const text = `The pre_promote hook refused: ${veto.replace(/: .*/s, " (see the log of that node)")}`;
    await this.#options.propose({ type: "release", token, shutdownLsn: null, text });
  }

  /**
   * Disconnects standbys that still stream from this restarted primary. One that pledged between the new timeline and
   * its marker would need a re-clone.
   */
  async #dismissStandbys(): Promise<void> {
    await withTimeout(this.#options.clock, dismissTimeoutMs, this.#options.slots.maintain());
  }

  /** Runs a write that the opening depends on. If it needs an operator's repair, reports the wait and returns false. */
  async unlessBlocked(token: Token, write: () => Promise<boolean>): Promise<boolean> {
    const { lease, link, selfName } = this.#options;
    if (this.#options.clock.now() - this.#blockedAtMs < blockedRetryMs) return false;
    let reason: string | null = null;
    try {
      return await write();
    } catch (error) {
      reason = lease.open ? null : whyMarkerIsBlocked(error);
      if (reason === null) throw error;
      this.#blockedAtMs = this.#options.clock.now();
      this.#problems.warn(`cannot open node "${selfName}" as primary: ${reason}`);
      this.#options.serverMonitor.markStale();
      link.allowRepair();
      return false;
    } finally {
      this.#wait = reason === null ? null : { token, reason };
    }
  }

  /** The wait to report to the leader, which suspends its open timeout meanwhile. */
  get wait(): PromotionWait | null {
    const wait = this.#wait ?? this.#advancingWait();
    return wait !== null && this.#stillHolds(wait.token) && this.#options.unfit() === null ? wait : null;
  }

  /**
   * Reports a slow promotion as a wait while it advances, because another node would have the same work to do. The
   * report lasts half a lease, which spans several rounds of gossip.
   */
  #advancingWait(): PromotionWait | null {
    const { clock, lease } = this.#options;
    if (this.#advanced === null || lease.open || clock.now() - this.#advanced.atMs > this.#timeoutMs / 2) return null;
    return { token: this.#advanced.token, reason: advancingReason, isAdvancing: true };
  }

  /** When a slow promotion last advanced; 0 if none has. */
  get advancedAtMs(): number {
    return this.#advanced?.atMs ?? 0;
  }

  /** Withdraws a reported wait when the promotion fails for another reason, so that the leader can replace this node. */
  stepFailed(): void {
    this.#wait = null;
  }

  /**
   * Publishes the switch point of an unopened promotion to avoid needless rewinds. It is not awaited, because the leader
   * may be unreachable.
   */
  #publishFork(token: Token, fork: Fork): void {
    this.#options
      .propose({ type: "marked", token, ...fork })
      .catch((error: unknown) =>
        this.#problems.warn(
          `could not report the timeline switch point of token ${formatToken(token)}: ${describeError(error)}`,
        ),
      );
  }

  // Outside a failover

  /** Proposes this server as the first primary. Returns false unless `prepare` started it outside recovery. */
  async adopt(token: Token): Promise<boolean> {
    const { store, selfId, selfName, submit } = this.#options;
    const lsn = await store.readFile(adoptionFile);
    if (!lsn) return false;
    const text = `Node ${selfName} was adopted at ${lsn} and keeps its timeline.`;
    const outcome = await submit({ type: "promote", token, node: selfId, parent: null, lsn, adopted: true, text });
    if (!outcome.ok) this.#problems.warn(`could not adopt this server: ${outcome.message}`);
    return true;
  }

  /**
   * Records the highest known timeline so that a later promotion does not reuse its number. An abandoned timeline, such as
   * that of a manual promotion, is not in the Raft log but may be in the archive. Skipped during a failover to spare the disk.
   */
  async noteTimeline(): Promise<void> {
    const newest = this.#options.gossipTable.newestTimeline;
    if (this.#options.state().phase.kind !== "steady" || newest <= this.#knownTimeline) return;
    // Only log a failure, because a full disk must not stop the reconciler.
    await this.#options.record
      .saveNewestTimeline(newest)
      .catch((error: unknown) => this.#problems.warn(`could not record timeline ${newest}: ${describeError(error)}`));
  }

  // Shared by the sections above

  #stillHolds(token: Token): boolean {
    return this.#isGranted(token) && this.#options.lease.live;
  }

  /** True if the token is granted to this node and still current. */
  #isGranted(token: Token): boolean {
    const { current, lastGranted } = this.#options.state();
    const isHolder = lastGranted?.holder === this.#options.selfId && tokensEqual(lastGranted.token, token);
    return isHolder && tokensEqual(current, token);
  }

  #wasPrimaryOf(token: Token | null): boolean {
    return promotionOf(this.#options.state(), token)?.holder === this.#options.selfId;
  }

  #timelineOf(parent: Token | null): number | null {
    return promotionOf(this.#options.state(), parent)?.timeline ?? null;
  }

  get #knownTimeline(): number {
    const { promotions } = this.#options.state();
    return Math.max(this.#options.record.newestTimeline, ...promotions.map(({ timeline }) => timeline ?? 1));
  }

  get #timeoutMs(): number {
    return Math.max(1000, this.#options.state().leaseMs);
  }
}

// Recognizes failures of the promotion marker that an operator has to repair on the lease holder.

/**
 * The cause and remedy for each SQLSTATE. Transaction ID limits and prepared transactions are replicated, so another
 * node would fail in the same way.
 */
const reasons: ReadonlyMap<string, string> = new Map([
  [
    "54000",
    "PostgreSQL has stopped assigning transaction IDs to prevent wraparound. Connect to that node as a superuser, " +
      "finish old prepared transactions (see pg_prepared_xacts) with COMMIT PREPARED or ROLLBACK PREPARED, " +
      "drop stale replication slots, and run VACUUM in each database. The node then opens automatically.",
  ],
  [
    "55P03",
    "a lock on a system catalog blocks the promotion. Connect to that node as a superuser and find the holder " +
      "in pg_locks and pg_prepared_xacts. Finish a prepared transaction with COMMIT PREPARED or ROLLBACK PREPARED, " +
      "or terminate the session. The node then opens automatically.",
  ],
]);

/** Returns the cause and the remedy, or null if promoting another node might help. */
function whyMarkerIsBlocked(error: unknown): string | null {
  return error instanceof ServerError ? (reasons.get(error.sqlState ?? "") ?? null) : null;
}
