/**
 * The last primary's part in keeping its commits (`src/control/failover/election/wait-for-commits.ts`). Once its lease has ended, it reads where
 * its last commit ends, and offers its WAL to the standbys, so that one of them is promoted without waiting for crash recovery.
 * Enforces invariant crash-keeps-commits.
 */

import { describeError } from "../../control/errors.js";
import { unreplicatedFrom } from "../../control/failover/wal-handover.js";
import { lastAdvanceMs, replayStallMs } from "../../control/peers/advance.js";
import type { Gossip, WalOffer } from "../../control/peers/gossip.js";
import { isReleased } from "../../control/state/queries.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens, tokensEqual } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { Network, Postmaster } from "../environment.js";
import { WalSender, type WalSenderOptions } from "../peers/wal-sender.js";
import { Problems } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { NodeRecord } from "../server/node-record.js";
import { usualReportMs } from "./wal-bound.js";

export interface LastCommitOptions extends WalSenderOptions {
  readonly loop: { readonly activeMs: number };
  readonly driver: { status(): { readonly leader: NodeId } };
  readonly postmaster: Pick<Postmaster, "findWalEnd" | "readWal" | "streamWal" | "probeWalWrite" | "unflushedToken">;
  readonly network: Pick<Network, "isAuthenticated" | "encodePayload">;
  readonly lease: Pick<LeaseKeeper, "abandonRenewals" | "endsByMs" | "mayHaveOpened">;
  /** The offer that this node makes as a standby. It shares the sender. */
  readonly standbyOffer: () => WalOffer | null;
  readonly health: { unresponsive(): string | null };
  readonly record: Pick<NodeRecord, "promotedUnder" | "pointedAt">;
}

interface Found {
  readonly offer: WalOffer;
  readonly commitLsn: Lsn;
  readonly leaseEndMs: number;
  readonly atMs: number;
}

export class LastCommit {
  readonly sender: WalSender;
  readonly #options: LastCommitOptions;
  readonly #problems: Problems;
  /** Valid only while the lease still ends at `leaseEndMs`, because a renewal allows more commits. */
  #found: Found | null = null;
  #unflushedUnder: Token | null = null;
  #haveBackendsExited = false;
  /** When this agent first saw the election that is in progress, or null. */
  #electingSinceMs: number | null = null;
  #reading: Promise<void> | null = null;
  #readSinceMs = 0;
  #retryAtMs = 0;
  /** `Gossip.lastCommit.heardOf`; 0 if this node has never been behind while its lease was over. */
  #heardOf = 0;
  /** Since when a test write to the WAL volume has been pending or failing, in time that the agent ran; null if the last one succeeded. */
  #unwritableSinceMs: number | null = null;
  #probedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: LastCommitOptions) {
    this.#options = options;
    this.sender = new WalSender(options, () => this.#offer() ?? options.standbyOffer());
    this.#problems = new Problems(options.log, options.clock.now);
    // Read this at startup, because a restarted primary can be chosen again before its WAL has been read.
    void this.#readUnflushed();
  }

  /** `pg_replica.crash_recovery_timeout`, or 0 if the server could not recover on its storage. */
  get waitMs(): number {
    const { config, loop, leaseMs } = this.#options;
    const hasFailed = this.#unwritableSinceMs !== null && loop.activeMs - this.#unwritableSinceMs > leaseMs();
    return hasFailed ? 0 : config().crashRecoveryTimeoutMs;
  }

  /** True while an election may be waiting for this node's server. */
  get mayBeAwaited(): boolean {
    const { state, driver } = this.#options;
    // Without a leader there is no election, as when the whole cluster is being stopped.
    const isElecting = state().phase.kind === "recruit" && driver.status().leader !== 0;
    return isElecting && this.#token() !== null && this.waitMs > 0;
  }

  get progressAtMs(): number {
    return lastAdvanceMs(this.#options.state(), this.#options.gossip);
  }

  /**
   * True while standbys are fetching this node's WAL, or are about to. It turns false soon after the transfer stalls,
   * so that the server can restart while the election is still waiting for it.
   */
  get isSendingWal(): boolean {
    const { state, clock, leaseMs } = this.#options;
    const isRecent = (atMs: number, limitMs = leaseMs()) => clock.now() - atMs < Math.min(limitMs, this.waitMs / 4);
    if (this.#reading !== null && this.mayBeAwaited && isRecent(this.#readSinceMs)) return true;
    if (this.#found === null || this.#offer() === null || state().phase.kind !== "recruit") return false;
    const { atMs } = this.#found;
    return this.progressAtMs > atMs ? isRecent(this.progressAtMs, replayStallMs) : this.mayBeAwaited && isRecent(atMs);
  }

  gossip(): Pick<Gossip, "crashWaitMs" | "lastCommit" | "unflushedUnder" | "walOffer"> {
    const found = this.#current();
    const token = this.#token();
    const isUnflushed = token !== null && tokensEqual(token, this.#unflushedUnder);
    const always = { crashWaitMs: this.waitMs, ...(isUnflushed && { unflushedUnder: token }) };
    if (found === null) return always;
    const walOffer = this.#offer();
    this.#noteEntriesAhead();
    const heardOf = this.#heardOf;
    const lastCommit = { token: found.offer.token, lsn: found.commitLsn, ...(heardOf > 0 && { heardOf }) };
    return { ...always, lastCommit, ...(walOffer && { walOffer }) };
  }

  /**
   * Abandons the renewals sent so far if a peer has applied more entries than this node. A node whose Raft log is on a
   * hung volume cannot apply `begin`, but it hears how far its peers are. If one of their entries is `begin`, later
   * renewals are refused, so only the earlier ones could still allow another commit.
   */
  #noteEntriesAhead(): void {
    const { gossip, selfId, lease } = this.#options;
    const newest = Math.max(...[...gossip.values()].map((heard) => heard.gossip.applied));
    if (newest <= Math.max(this.#heardOf, gossip.get(selfId)?.gossip.applied ?? newest)) return;
    lease.abandonRenewals();
    this.#heardOf = newest;
  }

  /**
   * Reads the end of WAL again, because backends may have added to it. Call once no backend can run again. Never
   * rejects.
   */
  async refresh(): Promise<void> {
    await this.#reading;
    this.#haveBackendsExited = true;
    if (this.#current() !== null) this.#read();
    else this.poll();
    await this.#reading;
  }

  /** Call several times per lease, and when the server's exit has ended the lease. */
  poll(): void {
    const { clock, lease, health, leaseMs } = this.#options;
    if (this.#mayWalChange) return;
    const now = clock.now();
    this.#electingSinceMs = this.#options.state().phase.kind === "recruit" ? (this.#electingSinceMs ?? now) : null;
    const isLast = this.#token() !== null;
    const isSuspect = this.#unwritableSinceMs !== null || (isLast && health.unresponsive() !== null);
    if (isSuspect && now - this.#probedAtMs >= leaseMs() / 2) this.#probe();
    const hasLeaseEnded = now >= lease.endsByMs || isReleased(this.#options.state());
    if (isLast && hasLeaseEnded && now >= this.#retryAtMs && this.#current() === null) this.#read();
  }

  /** The token under which this node was the last primary, if an election may need its WAL. */
  #token(): Token | null {
    const { lastGranted, durability } = this.#options.state();
    const { promotedUnder } = this.#options.record;
    if (promotedUnder === null || !tokensEqual(promotedUnder, lastGranted?.token ?? null)) return null;
    return durability.inForce === null || this.#offersDespiteQuorum(promotedUnder) ? promotedUnder : null;
  }

  /**
   * True if this node offers its WAL although the standbys have every commit under the quorum guarantee. It does so
   * only if the election is delayed, for example by a candidate that lacks WAL. The offer then proves nothing. This agent
   * must have run the primary itself, so that the files are of that history.
   */
  #offersDespiteQuorum(token: Token): boolean {
    const { clock, lease } = this.#options;
    const isHeldUp = this.#electingSinceMs !== null && clock.now() - this.#electingSinceMs >= usualReportMs;
    return isHeldUp && lease.mayHaveOpened(token);
  }

  #current(): Found | null {
    const found = this.#found;
    const isValid = found?.leaseEndMs === this.#options.lease.endsByMs && tokensEqual(found.offer.token, this.#token());
    return isValid && !this.#mayWalChange ? found : null;
  }

  get #mayWalChange(): boolean {
    const { isRejoining, isBlocked } = modeOf(this.#options.config());
    return isRejoining || isBlocked;
  }

  #offer(): WalOffer | null {
    const { network, record } = this.#options;
    const { pointedAt } = record;
    const offer = this.#current()?.offer;
    if (offer === undefined || !network.isAuthenticated()) return null;
    // Offer nothing after following a later primary. The local Raft log may be outdated, and the files may now belong
    // to another history.
    return pointedAt !== null && compareTokens(pointedAt, offer.token) > 0 ? null : offer;
  }

  #read(): void {
    if (this.#reading === null) this.#readSinceMs = this.#options.clock.now();
    this.#reading ??= this.#findEnd().finally(() => {
      this.#reading = null;
    });
  }

  async #readUnflushed(): Promise<void> {
    this.#unflushedUnder = (await this.#options.postmaster.unflushedToken?.()) ?? null;
  }

  /**
   * Finds the end of WAL and of the last commit. A commit is written before its last check of the lease, so every
   * acknowledged commit is in the files by now, unless it was made with synchronous_commit = off.
   */
  async #findEnd(): Promise<void> {
    const { postmaster, lease, state, gossip, selfId, clock, leaseMs, sendGossip } = this.#options;
    const token = this.#token();
    const from = token && unreplicatedFrom({ state: state(), gossip }, selfId, token);
    const leaseEndMs = lease.endsByMs;
    const finality = this.#haveBackendsExited ? ({ isFinal: true } as const) : {};
    if (postmaster.unflushedToken) await this.#readUnflushed();
    if (token === null || from === null) return;
    try {
      const { endLsn, commitLsn } = await postmaster.findWalEnd(from.timeline, from.lsn);
      this.#found = {
        offer: { token, timeline: from.timeline, endLsn, ...finality, canStream: true },
        commitLsn,
        leaseEndMs,
        atMs: clock.now(),
      };
    } catch (error) {
      this.#retryAtMs = clock.now() + leaseMs();
      this.#problems.warn(`could not tell whether a standby has this server's last commit: ${describeError(error)}`);
      return;
    }
    sendGossip();
  }

  /** Tests a write to the WAL volume, to distinguish failed storage from hung processes, which a restart cures. */
  readonly #probe = singleFlight(async () => {
    const { postmaster, clock, loop, log } = this.#options;
    this.#probedAtMs = clock.now();
    this.#unwritableSinceMs ??= loop.activeMs;
    try {
      await postmaster.probeWalWrite();
      this.#unwritableSinceMs = null;
    } catch (error) {
      // A full volume does not count as failed, because a server can recover on it.
      if ((error as NodeJS.ErrnoException).code === "ENOSPC") this.#unwritableSinceMs = null;
      log.debug(`could not write to the WAL volume: ${describeError(error)}`);
    }
  });
}
