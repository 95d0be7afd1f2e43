/**
 * During an election, tells the other nodes where this node's WAL ends, and offers that WAL to them
 * (`src/control/failover/election/admit.ts`). The election then need not wait for this node's replay or promotion.
 * `last-commit.ts` does the same for a primary that has accepted writes.
 */

import { describeError } from "../../control/errors.js";
import { yieldsToOthers } from "../../control/failover/handicap.js";
import { leaseTimings, longestLeaseMs } from "../../control/failover/lease.js";
import { chainOf } from "../../control/failover/lineage/lineage.js";
import type { Gossip, WalBound, WalOffer } from "../../control/peers/gossip.js";
import type { Position, Recruit } from "../../control/state/promotion.js";
import { isReleased, promotionOf } from "../../control/state/queries.js";
import { laterLsn } from "../../control/values/lsn.js";
import { compareMarkers, type Token, tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Network, Postmaster } from "../environment.js";
import { modeOf } from "../runtime/mode.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import type { ServerStatus } from "../server/status.js";
import type { VolumeMonitor } from "../server/volumes.js";
import type { Pledger } from "./pledge.js";

export interface WalBoundReporterOptions extends NodeContext {
  readonly server: Pick<LocalServer, "stallProbes">;
  readonly postmaster: Pick<Postmaster, "findReceivedWal">;
  readonly network: Pick<Network, "isAuthenticated">;
  readonly lease: Pick<LeaseKeeper, "mayHaveOpened">;
  readonly record: Pick<NodeRecord, "pointedAt" | "promotedUnder" | "openedUnder" | "rejoinUnder">;
  readonly volumes: Pick<VolumeMonitor, "whyNotPromotable">;
  readonly serverStatus: ServerStatus;
  readonly serverMonitor: Pick<ServerMonitor, "poll" | "hasCaughtUp">;
  readonly pledger: Pick<Pledger, "positionFor">;
}

/** How long a healthy standby takes at most to report its position. An ordinary election therefore needs no bound. */
export const usualReportMs = 200;

/** An election that has the reports it needs is over long before this. */
const stuckElectionMs = 1000;

interface Found {
  readonly bound: WalBound | null;
  readonly offer: WalOffer | null;
}

export class WalBoundReporter {
  readonly #options: WalBoundReporterOptions;
  /** The election in progress, and when this agent learned of it. */
  #election: { readonly token: Token; readonly sinceMs: number } | null = null;
  /** The result of reading the WAL files. */
  #read: Found | null = null;
  /** The same, after the server has exited. */
  #stopped: Found | null = null;

  constructor(options: WalBoundReporterOptions) {
    this.#options = options;
  }

  /** Call several times per lease. */
  poll(): void {
    const { state, clock, pledger, serverStatus } = this.#options;
    const { phase, current } = state();
    if (phase.kind !== "recruit" || current === null) {
      this.#election = null;
      return;
    }
    if (this.#election === null || !tokensEqual(this.#election.token, current)) {
      this.#election = { token: current, sinceMs: clock.now() };
    }
    const elapsedMs = clock.now() - this.#election.sinceMs;
    const isLate = elapsedMs >= usualReportMs && (serverStatus.serverGone || pledger.positionFor(current) === null);
    if (isLate && this.#hasLeaseEnded(phase, elapsedMs)) this.#readBound();
  }

  gossip(): Pick<Gossip, "walBound" | "stoppedAt" | "standbyOffer"> {
    const walBound = this.#current()?.bound;
    const offer = this.offer();
    const election = this.#options.state().current;
    const stoppedAt = this.#whileStopped()?.bound;
    return {
      ...(walBound && { walBound }),
      ...(stoppedAt && { stoppedAt }),
      ...(offer &&
        election && {
          standbyOffer: { election, offer, ...((stoppedAt || this.#mayHoldUp(election)) && { isForAll: true }) },
        }),
    };
  }

  /** The WAL that other standbys may fetch from this node now, or null. */
  offer(): WalOffer | null {
    if (!this.#options.network.isAuthenticated()) return null;
    return this.#current()?.offer ?? this.#whileStopped()?.offer ?? null;
  }

  #whileStopped(): Found | null {
    const { phase, current } = this.#options.state();
    const isCurrent = phase.kind === "recruit" && tokensEqual(this.#stopped?.bound?.election ?? null, current);
    return isCurrent && !this.#mayWalChange ? this.#stopped : null;
  }

  #current(): Found | null {
    const { state, selfId, lease, pledger } = this.#options;
    const { phase, current: election, lastGranted } = state();
    if (phase.kind !== "recruit" || election === null || this.#mayWalChange) return null;
    const reported = pledger.positionFor(election);
    if (reported !== null) {
      // The election has this node's position, and needs no bound. Offer the WAL only if another node may have to catch up.
      const isWanted = (phase.target !== null && phase.target !== selfId) || this.#mayHoldUp(election);
      return isWanted ? { bound: null, offer: this.#offerUpTo(reported) } : null;
    }
    if (lastGranted?.holder !== selfId)
      return tokensEqual(this.#read?.bound?.election ?? null, election) ? this.#read : null;
    // This node was chosen, and is being replaced. If it has not opened, it has only the commits with which it was chosen.
    // This agent knows that for certain if it has been running since that election.
    const chosenAt = pledger.positionFor(lastGranted.token);
    const offer = chosenAt === null || lease.mayHaveOpened(lastGranted.token) ? null : this.#offerUpTo(chosenAt);
    return offer && { bound: { election, token: offer.token, timeline: offer.timeline, lsn: offer.endLsn }, offer };
  }

  /** True if this node cannot or should not be chosen, and the election may be waiting for another to have as much WAL. */
  #mayHoldUp(election: Token): boolean {
    const { state, selfId, pledger, clock, gossip } = this.#options;
    const { inForce, members } = state().durability;
    const reported = pledger.positionFor(election);
    const isStuck = clock.now() - (this.#election?.sinceMs ?? clock.now()) >= stuckElectionMs;
    if (reported === null) return false;
    if (yieldsToOthers({ state: state(), gossip, now: clock.now() }, selfId)) return true;
    if (!isStuck) return false;
    return reported.dataCheck !== undefined || (inForce !== null && !members.includes(selfId));
  }

  #offerUpTo({ token, timeline, lsn, damagedUpTo }: Position): WalOffer | null {
    if (token === null || damagedUpTo !== undefined) return null;
    // Offer only the marker's timeline. Any other holds WAL of a failed promotion, which is in no other node's history.
    if (promotionOf(this.#options.state(), token)?.timeline !== timeline) return null;
    return { token, timeline, endLsn: lsn, canStream: true };
  }

  get #mayWalChange(): boolean {
    const { config, serverStatus } = this.#options;
    const { isRejoining, isBlocked } = modeOf(config());
    return isRejoining || isBlocked || serverStatus.rejoining;
  }

  /**
   * Whether the last primary can acknowledge no further commit. Every commit that was acknowledged with this node's
   * confirmation is then in its files already. A position gets the same assurance from the pledge, but a pledge is complete
   * only when replay has finished.
   * Enforces invariant bound-follows-lease.
   */
  #hasLeaseEnded({ reason }: Recruit, sinceBeginMs: number): boolean {
    const state = this.#options.state();
    // No renewal is confirmed after `begin`, and the leader begins a failover for silence only when the lease is over.
    return (
      isReleased(state) || reason === "lease-expired" || sinceBeginMs > leaseTimings(longestLeaseMs(state)).waitOutMs
    );
  }

  readonly #readBound = singleFlight(async () => {
    const { serverStatus, serverMonitor, log, sendGossip } = this.#options;
    const election = this.#election?.token;
    try {
      if (serverStatus.serverGone) {
        if (election === undefined || tokensEqual(this.#stopped?.bound?.election ?? null, election)) return;
        this.#stopped = (await this.#findOwnWal(election)) ?? (await this.#findBound(election, null));
        if (this.#stopped !== null) sendGossip();
        return;
      }
      // Poll the server here. The reconciler does not during a pledge, and the leader needs to see that replay
      // advances.
      const seen = await serverMonitor.poll();
      if (election === undefined || tokensEqual(this.#read?.bound?.election ?? null, election)) return;
      this.#read = await this.#findBound(election, seen);
      if (this.#read !== null) sendGossip();
    } catch (error) {
      log.debug(`could not find the end of this standby's WAL: ${describeError(error)}`);
    }
  });

  /**
   * Reads the WAL that this node wrote as the primary, if its server is down and has followed no other primary since. Under the
   * quorum guarantee, restarted standbys count only once they have it, and this server may never start again.
   */
  async #findOwnWal(election: Token): Promise<Found | null> {
    const { state, record, lease, volumes, postmaster } = this.#options;
    const promotion = promotionOf(state(), record.promotedUnder);
    if (promotion === undefined || state().durability.inForce === null) return null;
    const { token, timeline, forkLsn, hasOpened } = promotion;
    if (timeline === null || forkLsn === null || !(hasOpened || tokensEqual(record.openedUnder, token))) return null;
    // The agent that has run the last primary offers its WAL already (`last-commit.ts`).
    if (tokensEqual(state().lastGranted?.token ?? null, token) && lease.mayHaveOpened(token)) return null;
    const isIntact = () =>
      compareMarkers(record.pointedAt, token) <= 0 && !this.#mayWalChange && record.rejoinUnder(token) === null;
    if (!isIntact() || volumes.whyNotPromotable() !== null) return null;
    const found = await postmaster.findReceivedWal(timeline, forkLsn, null);
    if (found === null || !isIntact()) return null;
    const { endLsn } = found;
    return { bound: { election, token, timeline, lsn: endLsn }, offer: { token, timeline, endLsn, canStream: true } };
  }

  /** @param seen null if the server is down */
  async #findBound(election: Token, seen: ServerObservation | null): Promise<Found | null> {
    const { state, record, volumes, serverStatus, serverMonitor, server, postmaster } = this.#options;
    const { pointedAt, promotedUnder } = record;
    if ((seen !== null && !hasStoppedReceiving(seen)) || pointedAt === null) return null;
    const marker = serverStatus.lastMarker ?? null;
    // The newest WAL must be from the primary which this node has followed last, and none of it may be missing.
    const hasNewer = [promotedUnder, marker].some((other) => compareMarkers(other, pointedAt) > 0);
    if (hasNewer || this.#mayWalChange || record.rejoinUnder(marker) !== null || volumes.whyNotPromotable() !== null)
      return null;
    const receivedLsn = seen && (server.stallProbes?.damage.awaitedLsn(seen) ?? seen.receiveLsn);
    // A standby receives a timeline only when it has replayed the one before, so its WAL can end in any part of that primary's history.
    for (const { token, timeline, forkLsn } of chainOf(state(), pointedAt).promotions) {
      if (timeline === null || forkLsn === null || compareMarkers(marker, token) > 0) return null;
      const found = await postmaster.findReceivedWal(
        timeline,
        laterLsn(seen?.replayLsn ?? forkLsn, forkLsn),
        receivedLsn,
      );
      if (this.#mayWalChange || !tokensEqual(record.pointedAt, pointedAt)) return null;
      if (found === null) continue;
      const { endLsn, damagedUpTo } = found;
      // If the files are damaged after `endLsn`, the bound must still cover all that this node may have confirmed.
      const end = damagedUpTo === null ? { token, lsn: endLsn } : { token: pointedAt, lsn: damagedUpTo };
      // Offer the WAL only if the marker proves whose it is, because two promotions can have the same timeline number.
      const offer = tokensEqual(marker, token) ? ({ token, timeline, endLsn, canStream: true } as const) : null;
      const doubt =
        seen && serverMonitor.hasCaughtUp(seen.postmasterStartTime) ? {} : ({ isUnverified: true } as const);
      return { bound: { election, timeline, ...end, ...doubt }, offer };
    }
    return null;
  }
}

/**
 * True if the standby has no receiver and no upstream. One that still receives WAL could confirm a change that the old
 * primary then sends to a logical consumer.
 */
function hasStoppedReceiving({
  reachable,
  rejecting,
  inRecovery,
  receiver,
  primaryConninfo,
  startup,
}: ServerObservation): boolean {
  if (primaryConninfo) return false;
  return rejecting ? !startup?.hasReceiver : reachable && inRecovery === true && !receiver;
}
