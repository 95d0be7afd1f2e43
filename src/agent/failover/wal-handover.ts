/**
 * A standby's part in WAL handover (`src/control/failover/wal-handover.ts`). It runs as an action of the reconciler, so
 * no write can overlap a pledge, a promotion or a change of upstream. `last-commit.ts` is the old primary's part.
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction, NodeInput } from "../../control/failover/decisions.js";
import { offersTo, type SourcedOffer, walHandoverTimeoutMs } from "../../control/failover/wal-handover.js";
import type { Gossip } from "../../control/peers/gossip.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, formatLsn, laterLsn, parseLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeId } from "../../raft/types.js";
import type { Network } from "../environment.js";
import { WalFetcher, type WalFetcherOptions } from "../peers/wal-fetcher.js";
import type { Cancellation } from "../runtime/cancellation.js";
import { sleep } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import type { ServerMonitor } from "../server/monitor.js";

export interface WalTakerOptions extends WalFetcherOptions {
  readonly server: Pick<LocalServer, "handedWal">;
  readonly network: Pick<Network, "isAuthenticated" | "decodePayload">;
}

type Take = Extract<NodeAction, { type: "takeWal" }>;

/** How far this agent has written the WAL of `token`. `isSlow` is set once an attempt has ended before the offer's end. */
interface Progress {
  readonly token: Token;
  lsn: Lsn | null;
  isSlow: boolean;
}

const replayPollMs = 3;
/**
 * Stop waiting for replay after this many polls without progress. The pledge that follows removes what can block
 * replay: a pause, a conflicting query or a WAL receiver that gets no data.
 */
const maxPollsWithoutProgress = 8;

export class WalTaker {
  readonly fetcher: WalFetcher;
  readonly #options: WalTakerOptions;
  readonly #serverMonitor: ServerMonitor;
  readonly #cancellation: Cancellation;
  readonly #problems: Problems;
  #progress: Progress | null = null;
  #retryAtMs = 0;
  /** The source of the last fetch that failed. The other sources are tried first. */
  #failedSource: NodeId | null = null;

  constructor(options: WalTakerOptions, serverMonitor: ServerMonitor, cancellation: Cancellation) {
    this.#options = options;
    this.fetcher = new WalFetcher(options);
    this.#serverMonitor = serverMonitor;
    this.#cancellation = cancellation;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** The offer to take and how much of it this node has, or null if it cannot be fetched now. */
  get offered(): Exclude<NodeInput["offered"], undefined> {
    const { gossip, network, clock } = this.#options;
    const chosen = this.#chooseOffer();
    if (chosen === undefined) return null;
    // Replay can change any data on this server, so WAL is accepted only from an authenticated peer.
    if (clock.now() < this.#retryAtMs || !network.isAuthenticated() || this.#serverMonitor.last?.readsArchive)
      return null;
    const { source, offer } = chosen;
    return {
      source,
      offer,
      hasExited: tokensEqual(gossip.get(source)?.gossip.endOf ?? null, offer.token),
      receivedLsn: this.#receivedLsn(offer.token),
      isSlow: this.#progressUnder(offer.token)?.isSlow ?? false,
    };
  }

  /** Prefers an offer that continues this standby's WAL, from a source that has not just failed. */
  #chooseOffer(): SourcedOffer | undefined {
    const { state, gossip, clock, selfId } = this.#options;
    const offers = offersTo({ state: state(), gossip, now: clock.now() }, selfId);
    const { markerToken = null, replayLsn = null } = this.#serverMonitor.last ?? {};
    const useful = offers.filter(({ offer: { token, endLsn } }) => {
      const isAhead = (lsn: Lsn | null) => lsn === null || compareLsn(endLsn, lsn) > 0;
      return tokensEqual(token, markerToken) && isAhead(replayLsn) && isAhead(this.#receivedLsn(token));
    });
    return useful.find(({ source }) => source !== this.#failedSource) ?? useful[0] ?? offers[0];
  }

  #receivedLsn(token: Token): Lsn | null {
    const { gossip, selfId } = this.#options;
    // Use this node's own bound too, because a server that was restarted with a backlog has no receive position.
    const bound = gossip.get(selfId)?.gossip.walBound;
    const inFiles = bound !== undefined && tokensEqual(bound.token, token) ? bound.lsn : null;
    const positions = [this.#progressUnder(token)?.lsn ?? null, this.#serverMonitor.last?.receiveLsn ?? null, inFiles];
    const known = positions.filter((lsn) => lsn !== null);
    return known.length === 0 ? null : known.reduce(laterLsn);
  }

  #progressUnder(token: Token): Progress | null {
    return tokensEqual(this.#progress?.token ?? null, token) ? this.#progress : null;
  }

  /** Fetches for a limited time. Returns true if the standby now has all offered WAL, which it may not have replayed yet. */
  async take(action: Take): Promise<boolean> {
    const { state, clock, leaseMs } = this.#options;
    const { token, endLsn } = action.offer;
    if (this.#progress === null || !tokensEqual(this.#progress.token, token))
      this.#progress = { token, lsn: null, isSlow: false };
    const progress = this.#progress;
    const granted = state().lastGranted?.token ?? null;
    const isOver = () => {
      const { phase, lastGranted } = state();
      return (
        !tokensEqual(lastGranted?.token ?? null, granted) || phase.kind === "promoted" || this.#serverMonitor.isGone
      );
    };
    const untilMs = clock.now() + walHandoverTimeoutMs(leaseMs());
    try {
      for (let from = action.fromLsn; compareLsn(from, endLsn) < 0;) {
        const bytes = await this.#cancellation.race(isOver, this.fetcher.read(action.source, action.offer, from));
        if (bytes === undefined || isOver()) return false;
        if (bytes.length > 0) from = await this.#write(action, from, bytes);
        progress.lsn = from;
        if (compareLsn(from, endLsn) < 0 && clock.now() >= untilMs) {
          progress.isSlow = true;
          return false;
        }
      }
      await this.#awaitReplay(endLsn, isOver);
      return true;
    } catch (error) {
      progress.isSlow = true;
      this.#failedSource = action.source;
      this.#retryAtMs = clock.now() + walHandoverTimeoutMs(leaseMs());
      this.#problems.warn(`could not fetch the last primary's WAL: ${describeError(error)}`);
      return progress.lsn !== null && compareLsn(progress.lsn, endLsn) >= 0;
    }
  }

  gossip(): Pick<Gossip, "handedLsn"> {
    const { token = null, lsn } = this.#progress ?? {};
    const { phase, lastGranted } = this.#options.state();
    const isCurrent = tokensEqual(token, lastGranted?.token ?? null);
    // The WAL of an earlier primary is still fetched while a promotion that has not opened is being replaced.
    const isFetched = phase.kind === "recruit" && tokensEqual(token, this.#serverMonitor.last?.markerToken ?? null);
    return lsn && (isCurrent || isFetched) ? { handedLsn: lsn } : {};
  }

  /** Writes a piece of WAL, wakes replay, and returns the LSN at which the piece ends. */
  async #write({ offer: { timeline, endLsn } }: Take, fromLsn: Lsn, piece: Uint8Array): Promise<Lsn> {
    const { handedWal } = this.#options.server;
    const from = parseLsn(fromLsn);
    // The source may have found more WAL since it made this offer. Write nothing past the offered end.
    const bytes = piece.subarray(0, Math.min(piece.length, Number(parseLsn(endLsn) - from)));
    await handedWal.write({ timeline, fromLsn, bytes, endLsn });
    await handedWal.wake();
    return formatLsn(from + BigInt(bytes.length));
  }

  async #awaitReplay(endLsn: Lsn, isOver: () => boolean): Promise<void> {
    const { server, clock, sendGossip } = this.#options;
    let last: Lsn | null = null;
    const sinceMs = clock.now();
    // Poll less often as the wait grows, because frequent polls would take CPU time from a long replay.
    const pauseMs = () => Math.min(50, replayPollMs + Math.floor((clock.now() - sinceMs) / 50));
    for (let idlePolls = 0; idlePolls < maxPollsWithoutProgress && !isOver(); await sleep(clock, pauseMs())) {
      const { replayLsn, replayDone } = await this.#serverMonitor.poll();
      if (replayLsn === null) return;
      if (compareLsn(replayLsn, endLsn) >= 0) return sendGossip();
      // If replay was running during the write, it may have cached the last page without the new records, and stopped
      // there. Wake it, so that it reads the page again.
      if (replayDone) await server.handedWal.wake();
      idlePolls = replayLsn === last ? idlePolls + 1 : 0;
      last = replayLsn;
    }
  }
}
