/**
 * A standby's part in handing over the tail of a crashed primary's WAL (`takingTail` in
 * `src/control/failover/wal-handover.ts`). `last-commit.ts` is the old primary's part.
 */

import { describeError } from "../../control/errors.js";
import type { NodeInput } from "../../control/failover/decisions.js";
import { missingTailFrom, type SourcedOffer, tailGraceMs } from "../../control/failover/wal-handover.js";
import { nodeName } from "../../control/state/queries.js";
import { compareLsn, formatLsn, type Lsn, parseLsn } from "../../control/values/lsn.js";
import { type Token, tokensEqual } from "../../control/values/token.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import type { WalFetcher } from "../peers/wal-fetcher.js";
import type { Cancellation } from "../runtime/cancellation.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import type { ServerMonitor } from "../server/monitor.js";

export interface TailTakerOptions extends NodeContext {
  readonly server: Pick<LocalServer, "handedWal">;
  readonly network: Pick<Network, "isAuthenticated">;
}

/** The WAL senders were killed before the offer was made, so the receiver exits within a few polls. */
const receiverPolls = 8;
const receiverPollMs = 3;

export class TailTaker {
  readonly #options: TailTakerOptions;
  readonly #fetcher: WalFetcher;
  readonly #serverMonitor: ServerMonitor;
  readonly #cancellation: Cancellation;
  /** Each tail gets one attempt. */
  #triedUnder: Token | null = null;
  /** When the attempt must end, or null until the election has begun. */
  #untilMs: number | null = null;

  constructor(
    options: TailTakerOptions,
    fetcher: WalFetcher,
    serverMonitor: ServerMonitor,
    cancellation: Cancellation,
  ) {
    this.#options = options;
    this.#fetcher = fetcher;
    this.#serverMonitor = serverMonitor;
    this.#cancellation = cancellation;
  }

  get offered(): Exclude<NodeInput["tail"], undefined> {
    const { state, gossip, network } = this.#options;
    const source = state().lastGranted?.holder ?? 0;
    const offer = gossip.get(source)?.gossip.walTail;
    if (offer === undefined || tokensEqual(offer.token, this.#triedUnder)) return null;
    return network.isAuthenticated() && !this.#serverMonitor.last?.readsArchive ? { source, offer } : null;
  }

  /** Writes the tail to pg_wal, where the pledge that follows replays it. Never rejects, because a rewind does as well. */
  async take({ source, offer }: SourcedOffer): Promise<void> {
    const { server, log, state } = this.#options;
    const { token, timeline, endLsn } = offer;
    this.#triedUnder = token;
    this.#untilMs = null;
    try {
      let fromLsn = await this.#findStart(endLsn);
      while (fromLsn !== null && compareLsn(fromLsn, endLsn) < 0) {
        const bytes = await this.#unlessLate(this.#fetcher.read(source, offer, fromLsn));
        if (bytes === undefined || !["steady", "recruit"].includes(state().phase.kind)) return;
        const piece = bytes.subarray(0, Number(parseLsn(endLsn) - parseLsn(fromLsn)));
        if (piece.length > 0) await server.handedWal.write({ timeline, fromLsn, bytes: piece, endLsn });
        fromLsn = formatLsn(parseLsn(fromLsn) + BigInt(piece.length));
        if (fromLsn === endLsn) log.info(`fetched the last WAL of ${nodeName(state(), source)}, up to ${endLsn}`);
      }
    } catch (error) {
      log.info(`could not fetch the last primary's WAL, so that node will be rewound: ${describeError(error)}`);
    }
  }

  /** Observes the server again, because it may have confirmed more WAL since the last poll. */
  async #findStart(endLsn: Lsn): Promise<Lsn | null> {
    for (let polls = 0; polls < receiverPolls; polls++) {
      const seen = await this.#unlessLate(this.#serverMonitor.poll()).finally(() => this.#serverMonitor.dropPending());
      if (seen === undefined) break;
      if (!seen.receiver) return missingTailFrom(seen, endLsn);
      await sleep(this.#options.clock, receiverPollMs);
    }
    return null;
  }

  /** Waits for `work`, or returns undefined once the election has been kept waiting for `tailGraceMs`. */
  async #unlessLate<T>(work: Promise<T>): Promise<T | undefined> {
    const { state, clock } = this.#options;
    const early = await this.#cancellation.race(() => state().phase.kind !== "steady", work);
    if (early !== undefined) return early;
    this.#untilMs ??= clock.now() + tailGraceMs;
    return clock.now() < this.#untilMs ? withTimeout(clock, this.#untilMs - clock.now(), work) : undefined;
  }
}
