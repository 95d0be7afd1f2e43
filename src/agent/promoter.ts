/**
 * From the grant of a token to the opening of the local server as primary (docs/protocol.md sections 3 and 3a). In quorum mode
 * each step after the marker is an action of its own.
 */
import type { NodeAction } from "../control/decisions.js";
import { formatToken, promotionOf, tokensEqual } from "../control/index.js";
import type { CommandBody, ControlState, Lsn, SyncList, Token } from "../control/types.js";
import { ServerError } from "../postgres/errors.js";
import type { LocalServer } from "../postgres/types.js";
import type { NodeId } from "../raft/types.js";
import type { Arrivals } from "./arrivals.js";
import { delay } from "./clock.js";
import { describeError } from "./errors.js";
import type { Hooks } from "./hooks.js";
import type { LeaseKeeper } from "./lease-keeper.js";
import { type Logger, Problems } from "./logger.js";
import type { NodeRecord } from "./node-record.js";
import type { ServerWatch } from "./server-watch.js";
import type { SyncListKeeper } from "./sync-list-keeper.js";

export interface PromoterOptions {
  readonly selfId: NodeId;
  readonly selfName: string;
  readonly log: Logger;
  readonly server: Pick<LocalServer, "promote" | "writeMarker">;
  readonly lease: LeaseKeeper;
  readonly hooks: Hooks;
  readonly arrivals: Pick<Arrivals, "promoting">;
  readonly state: () => ControlState;
  readonly markerKey: string;
  /** The newest that any member was on. */
  readonly heardTimeline: () => number;
  /** Resolves when the members' slots are those of the token that is granted to this node. */
  readonly maintainSlots: () => Promise<void>;
  /** Expires the lease word: no backend of this server writes from here on. */
  readonly expireWord: () => Promise<void>;
}

interface PromoterParts {
  readonly record: NodeRecord;
  readonly watch: ServerWatch;
  readonly syncList: SyncListKeeper;
  readonly submit: (command: CommandBody) => Promise<void>;
  /** Why this server is not fit to be primary, or null. */
  readonly unfit: () => string | null;
  /** There is a next step to decide on. */
  readonly goOn: () => void;
}

/** For the standbys of a restarted primary to be sent away; it takes some ten milliseconds for each. */
const dismissPatienceMs = 1000;

/** Where the server has left its old timeline, and for which one. */
interface Fork {
  readonly timeline: number;
  readonly forkLsn: Lsn;
}

export class Promoter {
  readonly #options: PromoterOptions;
  readonly #parts: PromoterParts;
  readonly #problems: Problems;

  constructor(options: PromoterOptions, parts: PromoterParts) {
    this.#options = options;
    this.#parts = parts;
    this.#problems = new Problems(options.log);
  }

  /**
   * Durable, for a promotion here later. A timeline that came to nothing, as that of a server which somebody has promoted by hand, is
   * not in the log, and has been archived all the same. A new primary tells the log of its own in a moment, while the disk is
   * needed for other things.
   */
  async noteTimeline(): Promise<void> {
    const newest = this.#options.heardTimeline();
    if (this.#options.state().phase.kind !== "steady" || newest <= this.#knownTimeline) return;
    // On a full disk there is more to do than this.
    await this.#parts.record
      .saveNewestTimeline(newest)
      .catch((error: unknown) =>
        this.#problems.tell(`that timeline ${newest} is taken could not be written down: ${describeError(error)}`),
      );
  }

  async promote({ token, parent, list }: Extract<NodeAction, { type: "promote" }>): Promise<void> {
    const { lease, log, hooks, server } = this.#options;
    const { syncList, watch, goOn } = this.#parts;
    // Unless this node may yet find a reason not to be promoted.
    const isSure = !hooks.mayVeto && (list === null || syncList.isInForce(list));
    const early = isSure && watch.last?.inRecovery !== false ? this.#endRecovery(token, parent) : null;
    // Its error comes out below.
    early?.catch(() => undefined);
    if (lease.token === null || !tokensEqual(lease.token, token)) await lease.hold(token);
    // An agent that was restarted beside its healthy primary only takes up the renewals again.
    if (lease.open && this.#options.state().phase.kind === "steady") return;
    if (!(await lease.awaitLive(token, this.#patienceMs))) {
      log.warning(`waiting for the lease of ${formatToken(token)} before this server is opened`);
      await early;
      return;
    }
    if (early === null && !(await this.#mayEndRecovery(token, list))) return;
    const fork = await (early ?? this.#endRecovery(token, parent));
    if (fork === null) return;
    if (list !== null) {
      // The steps to the opening are actions of their own, on a server that is not as it was seen last.
      watch.doubt();
      // The standbys, and so the clients, wait for the marker: it does not wait for another look.
      if (syncList.isInForce(list)) await this.#markAt(fork, token, parent);
      else goOn();
      return;
    }
    if (!this.#stillHolds(token)) return;
    await server.writeMarker(this.#marker(token, parent));
    if (!(await this.open({ token, ...fork }))) this.#tellFork(token, fork);
  }

  /** @returns false when the lease was lost before. */
  async open({ token, timeline, forkLsn }: Fork & { readonly token: Token }): Promise<boolean> {
    const { lease, log, hooks } = this.#options;
    const unfit = this.#parts.unfit();
    if (unfit !== null) {
      this.#problems.tell(`not opening this server as primary: ${unfit}`);
      return false;
    }
    if (!this.#stillHolds(token) || !(await lease.openWord(token))) {
      this.#problems.tell(`the lease of ${formatToken(token)} was lost before the server was opened`);
      return false;
    }
    log.info(`this server is the primary under token ${formatToken(token)}, timeline ${timeline}`);
    hooks.writesUnder(token);
    this.#parts.watch.forget();
    await this.#parts.submit({ type: "opened", token, timeline, forkLsn });
    return true;
  }

  async setSyncList(list: SyncList): Promise<void> {
    await this.#parts.syncList.set(list, this.#patienceMs);
    this.#parts.goOn();
  }

  async mark(token: Token, parent: Token | null): Promise<void> {
    const fork = await this.#options.server.promote(this.#patienceMs, this.#timelineOf(parent));
    await this.#markAt(fork, token, parent);
  }

  /** By a commit that waits for nobody: nobody streams from here before the marker is in the log. */
  async #markAt(fork: Fork, token: Token, parent: Token | null): Promise<void> {
    if (!this.#stillHolds(token)) return;
    await this.#options.server.writeMarker(this.#marker(token, parent));
    await this.#parts.submit({ type: "marked", token, ...fork });
  }

  get #patienceMs(): number {
    return Math.max(1000, this.#options.state().leaseMs);
  }

  get #knownTimeline(): number {
    const { promotions } = this.#options.state();
    return Math.max(this.#parts.record.newestTimeline, ...promotions.map(({ timeline }) => timeline ?? 1));
  }

  #timelineOf(parent: Token | null): number | null {
    return promotionOf(this.#options.state(), parent)?.timeline ?? null;
  }

  #marker(token: Token, parent: Token | null): Parameters<LocalServer["writeMarker"]>[0] {
    const { selfName: node, markerKey } = this.#options;
    return { token, parent, node, markerKey };
  }

  /**
   * Under a live lease: the hook is asked, and the list of synchronous standbys set, for which commits wait from the first
   * moment on.
   */
  async #mayEndRecovery(token: Token, list: SyncList | null): Promise<boolean> {
    const { syncList, watch } = this.#parts;
    if (watch.last?.inRecovery === false) return true;
    const veto = await this.#options.hooks.prePromote(token);
    if (veto !== null) {
      await this.#giveBack(token, veto);
      return false;
    }
    // A hook takes its time, and the cluster does not wait for it.
    if (!this.#stillHolds(token)) return false;
    // A server that lets nobody in, or whose extension was dropped while the library was off, can prove nothing before it is
    // promoted. It opens only with its list proven, either way.
    const canProve = watch.last?.rejecting !== true && watch.last?.markerToken != null;
    const isTold = list === null || syncList.isInForce(list) || !canProve;
    if (!isTold) await syncList.set(list, this.#patienceMs);
    return this.#stillHolds(token);
  }

  async #giveBack(token: Token, veto: string): Promise<void> {
    const { lease, log, expireWord } = this.#options;
    log.warning(`not promoted: ${veto}`);
    lease.forget();
    // Durable: from here on this node only ever releases the token. Holding it again while the release may still be
    // committed would let another node be granted beside a live lease.
    await this.#parts.record.renounce(token);
    await expireWord();
    const text = `The pre_promote hook refused: ${veto}`;
    await this.#parts.submit({ type: "release", token, shutdownLsn: null, text });
  }

  /**
   * Needs no lease yet: the token is granted, so that no earlier lease can be running, and without a lease nobody writes
   * here, in recovery or not. @returns null when the token was replaced meanwhile
   */
  async #endRecovery(token: Token, parent: Token | null): Promise<Fork | null> {
    const { server, heardTimeline, arrivals } = this.#options;
    const isInRecovery = this.#parts.watch.last?.inRecovery !== false;
    if (isInRecovery) arrivals.promoting(token);
    if (isInRecovery && this.#wasPrimaryOf(parent)) await this.#dismissStandbys();
    // Durable first: found in recovery afterwards, this node knows that the promotion did not hold, and releases.
    if (isInRecovery) await this.#parts.record.savePromotion(token);
    if (!this.#isGranted(token)) return null;
    const parentTimeline = this.#timelineOf(parent);
    // A server that has its timeline already needs no other number.
    const newestTimeline = isInRecovery ? Math.max(this.#knownTimeline, heardTimeline()) : 1;
    for (;;) {
      try {
        return await server.promote(this.#patienceMs, parentTimeline, newestTimeline);
      } catch (error) {
        // A new timeline begins with a copy of the last WAL file, which may be large. Left alone here, the server would pass for
        // one that was restarted. How long is too long is the leader's decision.
        const isUnderWay = error instanceof ServerError && error.code === "PROMOTION_NOT_DONE";
        if (!isUnderWay || !this.#isGranted(token)) throw error;
        this.#problems.tell(`still promoting this server: ${error.message}`);
      }
    }
  }

  #wasPrimaryOf(token: Token | null): boolean {
    return promotionOf(this.#options.state(), token)?.holder === this.#options.selfId;
  }

  /**
   * Standbys that have not pledged yet stream from their restarted primary. One whose pledge came between the new timeline and its
   * marker could not tell whose timeline that is, and would be copied. That costs time and no data, so the promotion does not wait long.
   */
  async #dismissStandbys(): Promise<void> {
    await Promise.race([this.#options.maintainSlots(), delay(dismissPatienceMs)]);
  }

  /**
   * Left recovery, but not open: with its fork in the log nobody is rewound without need. Not waited for, since the
   * leader may be out of reach; refused when another failover has begun.
   */
  #tellFork(token: Token, fork: Fork): void {
    this.#parts
      .submit({ type: "marked", token, ...fork })
      .catch((error: unknown) =>
        this.#problems.tell(`the fork of ${formatToken(token)} could not be told: ${describeError(error)}`),
      );
  }

  #stillHolds(token: Token): boolean {
    return this.#isGranted(token) && this.#options.lease.live;
  }

  /** To this node, and not replaced by a newer one. */
  #isGranted(token: Token): boolean {
    const { current, lastGranted } = this.#options.state();
    const isHolder = lastGranted?.holder === this.#options.selfId && tokensEqual(lastGranted.token, token);
    return isHolder && tokensEqual(current, token);
  }
}
