/**
 * The holder's side of the primary lease (docs/internals/protocol.md section 4). Gets a timestamp from the supervisor,
 * sends it to the Raft leader in a renewal, and returns the confirmed timestamp to the supervisor. Only the supervisor
 * moves the deadline in shared memory (`SharedLease`).
 *
 *   supervisor: stamp -> renew -> leader: quorum round -> renewed -> supervisor: deadline = stamp + D
 *
 * A late or duplicate reply is harmless, because the deadline counts from the timestamp and never from the reply.
 * Enforces invariant deadline-precedes-request.
 */

import { describeError } from "../../control/errors.js";
import { LeaseHolder, leaseTimings, longestLeaseMs, whyNotRenewed } from "../../control/failover/lease.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { CommandBody } from "../../control/state/entries.js";
import type { Token } from "../../control/values/token.js";
import { formatToken, tokensEqual } from "../../control/values/token.js";
import type { AppMessageOf } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { Link, SharedLease } from "../link.js";
import { type ClockReadings, fastestElapsedMs, readClocks, withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";

export interface LeaseKeeperOptions extends NodeContext {
  readonly link: Pick<Link, "stamp" | "token" | "renew" | "open" | "expire">;
  readonly outbox: { sendToLeader(message: AppMessageOf<"renew">): boolean };
  /** Why this server is not fit to stay primary, or null. */
  readonly unfit: () => string | null;
}

/** How often `awaitLive` checks its deadline. A change of the lease wakes it immediately. */
const watchMs = 50;

export class LeaseKeeper {
  readonly #options: LeaseKeeperOptions;
  readonly #holder = new LeaseHolder();
  #token: Token | null = null;
  /** The last token under which this agent has asked the server to accept writes. */
  #openedUnder: Token | null = null;
  /** Counts the calls of `forget`, each of which cancels a `hold` that is under way. */
  #forgotten = 0;
  #renewing: Promise<void> | null = null;
  #sentAtMs = Number.NEGATIVE_INFINITY;
  #confirmedAtMs: number | null = null;
  /** The timestamp of the oldest renewal whose confirmation still counts. Null if no such renewal has been sent. */
  #oldestStampNs: bigint | null = null;
  /** When the lease may last have been extended, and by how much. Null once the server's exit has ended it. */
  #extended: { readonly atMs: number; readonly byMs: number } | null;
  /** The last reported shared-memory lease. `#askedAt` predates the request, so its age is never underestimated. */
  #shared: SharedLease | null = null;
  #askedAt: ClockReadings;
  readonly #problems: Problems;
  /** Callbacks waiting for a change of the lease or the token. */
  #watchers: Array<() => void> = [];

  constructor(options: LeaseKeeperOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#askedAt = readClocks(this.#options.clock);
    // Assume that the lease was just extended, because the previous agent may have renewed it before this one started.
    this.#extended = { atMs: options.clock.now(), byMs: 0 };
  }

  get token(): Token | null {
    return this.#token;
  }

  /**
   * The time left on the lease: the last reported value, minus the time since that request on the fastest clock. After
   * an agent freeze or a machine suspend, the node must not claim to be primary because of a stale reply.
   */
  remainingMs(): number {
    if (this.#shared === null || this.#token === null) return 0;
    return Math.max(0, this.#shared.remainingMs - fastestElapsedMs(this.#askedAt, readClocks(this.#options.clock)));
  }

  /** The latest time at which the shared-memory lease can end, unless it is renewed again. It outlives `forget`. */
  get endsByMs(): number {
    if (this.#extended === null) return Number.NEGATIVE_INFINITY;
    return this.#extended.atMs + Math.max(this.#extended.byMs, longestLeaseMs(this.#options.state())) + 1;
  }

  /**
   * Records that the lease has ended before its deadline. Call after `forget`, with proof that no backend can run
   * again.
   */
  markEnded(): void {
    this.#extended = null;
  }

  /** True until the deadline. Ordinary sessions can write only if the lease is also `open`. */
  get live(): boolean {
    return this.remainingMs() > 0;
  }

  /** True once writes have been enabled under this token. It stays true during a lapse. */
  get open(): boolean {
    if (this.#token === null || this.#shared === null) return false;
    return this.#shared.open && tokensEqual(this.#shared.token, this.#token);
  }

  /** Installs `token` in shared memory, where it may already be after an agent restart, and starts renewing. */
  async hold(token: Token): Promise<void> {
    if (tokensEqual(this.#token, token)) return;
    this.forget();
    const forgotten = this.#forgotten;
    const askedAt = readClocks(this.#options.clock);
    const { link } = this.#options;
    // Send both requests together, because each round trip lengthens the outage.
    const [shared, stampNs] = await Promise.all([link.token(token), link.stamp()]);
    if (forgotten !== this.#forgotten) return;
    if (!tokensEqual(shared.token, token)) {
      this.#options.log.error(
        `not holding the lease: this server's shared-memory lease has a newer token than ${token.term}.${token.index}`,
      );
      return;
    }
    this.#token = token;
    this.#holder.hold(token);
    this.#note(shared, askedAt);
    if (this.#options.unfit() === null) this.#send(token, stampNs);
    else this.renew();
  }

  #send(token: Token, stampNs: string): void {
    this.#sentAtMs = this.#options.clock.now();
    this.#oldestStampNs ??= BigInt(stampNs);
    if (this.#holder.accepts(token) && !this.#options.outbox.sendToLeader({ kind: "renew", token, stampNs })) {
      this.#problems.warn("could not renew the lease: no Raft leader is known");
    }
  }

  /**
   * Stops renewing and ignores late replies. The shared-memory lease stays valid until its deadline unless it is
   * expired explicitly.
   */
  forget(): void {
    this.#forgotten += 1;
    this.#token = null;
    this.#shared = null;
    this.#confirmedAtMs = null;
    this.#holder.forget();
    this.#wakeWatchers();
  }

  /**
   * Ignores the confirmations of all renewals sent so far. Later renewals are not affected. `last-commit.ts` uses this
   * when a failover may have begun in log entries that this node has not applied.
   */
  abandonRenewals(): void {
    this.#oldestStampNs = null;
  }

  /** Stops renewing as soon as this node is no longer the lease's committed holder. */
  stateChanged(): void {
    const { selfId, state, log } = this.#options;
    const token = this.#token;
    if (token === null || whyNotRenewed(state(), { from: selfId, token }) === null) return;
    log.info(`this node no longer holds the lease of token ${formatToken(token)}`);
    this.forget();
  }

  /** The time since the last confirmed renewal on this agent's clock, or infinity if there was none. */
  get confirmedAgoMs(): number {
    return this.#confirmedAtMs === null ? Number.POSITIVE_INFINITY : this.#options.clock.now() - this.#confirmedAtMs;
  }

  /** Call every `renewEveryMs`. Returns true if it started a renewal by requesting a timestamp. */
  renew(): boolean {
    const token = this.#token;
    if (token === null || this.#renewing !== null) return false;
    const unfit = this.#options.unfit();
    if (unfit !== null) {
      this.#problems.warn(`not renewing the lease: ${unfit}`);
      return false;
    }
    this.#renewing = this.#options.link
      .stamp()
      .then((stampNs) => this.#send(token, stampNs))
      .catch((error: unknown) => this.#problems.warn(`could not renew the lease: ${describeError(error)}`))
      .finally(() => {
        this.#renewing = null;
      });
    return true;
  }

  /** Calls `run` as soon as the renewal that `renew` has just started is sent or fails, so that both share a write. */
  afterStamp(run: () => void): void {
    void this.#renewing?.then(run);
  }

  /**
   * Call on every tick. With less than half of the lease left, or none, renews once per heartbeat interval. Renewals are
   * being lost, and clients will soon be waiting for the first one that gets through.
   */
  renewIfLow(): void {
    const leaseMs = this.#options.leaseMs();
    if (this.#token === null || this.remainingMs() >= leaseMs / 2) return;
    if (this.#options.clock.now() - this.#sentAtMs >= leaseTimings(leaseMs).heartbeatIntervalMs) this.renew();
  }

  /**
   * Extends the shared-memory lease. Call when the leader has confirmed the renewal with a quorum round that started
   * after it received that renewal.
   */
  confirmed(token: Token, stampNs: string): void {
    if (!this.#holder.accepts(token)) return;
    if (this.#oldestStampNs === null || BigInt(stampNs) < this.#oldestStampNs) return;
    this.#confirmedAtMs = this.#options.clock.now();
    const askedAt = readClocks(this.#options.clock);
    const leaseMs = this.#options.leaseMs();
    this.#holder.extends(stampNs, leaseMs);
    this.#extended = { atMs: this.#confirmedAtMs, byMs: longestLeaseMs(this.#options.state()) };
    this.#options.link
      .renew(token, stampNs, leaseMs, this.#options.state().durability.mode)
      .then((shared) => {
        if (BigInt(shared.deadlineNs) <= BigInt(stampNs) + BigInt(leaseMs) * 1_000_000n)
          this.#holder.markAsLongestExtension(stampNs);
        if (this.#holder.accepts(token)) this.#note(shared, askedAt);
        if (shared.remainingMs >= leaseMs / 2) this.#problems.forget();
      })
      .catch((error: unknown) =>
        this.#problems.warn(`the confirmed lease did not reach the server: ${describeError(error)}`),
      );
  }

  /** Returns the command that finalizes a shortened lease duration, or null if none is due. */
  settlement(state: ControlState): CommandBody | null {
    return this.#holder.settlement(state);
  }

  refused(token: Token, why: string): void {
    if (this.#holder.accepts(token)) this.#problems.warn(`the Raft leader refused to renew the lease: ${why}`);
  }

  /** Enables writes for ordinary sessions. @throws if the supervisor refuses or has exited */
  async enableWrites(token: Token): Promise<boolean> {
    const askedAt = readClocks(this.#options.clock);
    this.#openedUnder = token;
    const shared = await this.#options.link.open(token);
    if (this.#holder.accepts(token)) this.#note(shared, askedAt);
    return shared.open && tokensEqual(shared.token, token);
  }

  /** Whether this agent may have enabled writes under `token`. It knows nothing of what an earlier agent did. */
  mayHaveOpened(token: Token): boolean {
    return tokensEqual(this.#openedUnder, token);
  }

  /** Expires the shared-memory lease but keeps the token, so that a later renewal restores the lease. */
  async expire(): Promise<void> {
    const askedAt = readClocks(this.#options.clock);
    const token = this.#token;
    const shared = await this.#options.link.expire();
    if (token !== null && this.#holder.accepts(token)) this.#note(shared, askedAt);
  }

  /** Waits until the lease is live. Returns false if `deadlineMs` passes or the token is forgotten first. */
  async awaitLive(token: Token, deadlineMs: number): Promise<boolean> {
    const until = this.#options.clock.now() + deadlineMs;
    while (this.#holder.accepts(token) && this.#options.clock.now() < until) {
      if (this.live) return true;
      await withTimeout(this.#options.clock, watchMs, new Promise<void>((resolve) => this.#watchers.push(resolve)));
    }
    return this.#holder.accepts(token) && this.live;
  }

  #note(shared: SharedLease, askedAt: ClockReadings): void {
    this.#shared = shared;
    this.#askedAt = askedAt;
    this.#wakeWatchers();
  }

  #wakeWatchers(): void {
    const watchers = this.#watchers;
    this.#watchers = [];
    for (const wake of watchers) wake();
  }
}
