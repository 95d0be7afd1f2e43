/** Answers the long polls of `pg_replica pgbouncer follow`, and knows which poolers have drained. */

import { type Finding, warning } from "../../control/api/findings.js";
import { poolerKeyId } from "../../control/api/pooler-keys.js";
import { type Route, routeExpiryMs, routePollMs, type ServerAddress } from "../../control/api/route.js";
import { splitAddress } from "../../control/api/view.js";
import { currentHolder, isReleased, memberById } from "../../control/membership/members.js";
import { plannedPause } from "../../control/operations/pause.js";
import type { Member, SwitchoverProgress } from "../../control/types.js";
import { tokensEqual } from "../../control/values/token.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { type PoolerPoll, revokedKey } from "../commands/pooler.js";
import type { NodeContext } from "../context.js";
import { CommandError } from "../errors.js";
import type { LeaseKeeper } from "../failover/lease.js";
import { sleep } from "../runtime/clock.js";
import { PoolerSweep, type PoolerSweepOptions } from "./pooler-sweep.js";

export interface PoolersOptions extends NodeContext, Pick<PoolerSweepOptions, "server"> {
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly lease: Pick<LeaseKeeper, "token" | "live" | "open">;
  readonly driver: { status(): { readonly applied: number } };
  readonly reconciler: {
    readonly leaving: boolean;
    readonly serverGone: boolean;
    readonly switchover: { readonly progress: SwitchoverProgress | null };
  };
}

/** How long poolers need to find an agent that has just started. */
const reconnectMs = 1000;

interface Seen {
  readonly atMs: number;
  readonly digest: unknown;
  /** Identifies a drain by its progress object. */
  readonly drainedFor: SwitchoverProgress | null;
  readonly usesLookup: boolean;
}

export class Poolers {
  readonly #options: PoolersOptions;
  readonly #startedAtMs: number;
  readonly #sweep: PoolerSweep;
  readonly #seen = new Map<string, Seen>();
  /** The open polls, with the revision that each already has. */
  readonly #polls = new Map<AbortController, string>();

  constructor(options: PoolersOptions) {
    this.#options = options;
    this.#startedAtMs = options.clock.now();
    this.#sweep = new PoolerSweep(options);
  }

  /** False while running poolers may not have reconnected to this agent yet. */
  get areKnown(): boolean {
    const { state, clock } = this.#options;
    return state().poolerKeys === undefined || clock.now() - this.#startedAtMs >= reconnectMs;
  }

  connected(): string[] {
    const now = this.#options.clock.now();
    for (const [name, { atMs, digest }] of this.#seen)
      if (now - atMs >= routeExpiryMs || !this.#isRegistered(digest)) this.#seen.delete(name);
    return [...this.#seen.keys()].sort();
  }

  /** The connected poolers, by the ID of each registered key. */
  byKey(): Record<string, string[]> {
    const usersOf = (digest: string) => this.connected().filter((name) => this.#seen.get(name)?.digest === digest);
    return Object.fromEntries((this.#options.state().poolerKeys ?? []).map((one) => [poolerKeyId(one), usersOf(one)]));
  }

  /** Every node hears the same poolers, so only the primary reports them. */
  get findings(): Finding[] {
    if (currentHolder(this.#options.state()) !== this.#options.selfId) return [];
    const outdated = this.connected().filter((name) => !this.#seen.get(name)?.usesLookup);
    return outdated.map((name) =>
      warning(
        "pooler",
        name,
        `pooler ${name} uses copies of the passwords, as in 0.3.0, and ignores changes to the roles`,
        "Upgrade pg_replica on its host, stop the pooler, run pg_replica pgbouncer again, and start it.",
      ),
    );
  }

  /** The connected poolers that may still send a transaction to this server. */
  undrained(): string[] {
    const { progress } = this.#options.reconciler.switchover;
    return this.connected().filter((name) => this.#seen.get(name)?.drainedFor !== progress);
  }

  /** Resolves when there is something new for the pooler. */
  async poll({ digest, name, revision, state: reported, usesLookup }: PoolerPoll): Promise<Route> {
    const { clock } = this.#options;
    this.#requireKey(digest);
    const isCurrent = revision === this.#revision();
    const isDraining = this.#status() === "drain";
    // A report that predates this drain says nothing about it: the pooler may be about to resume.
    const drainedFor =
      isCurrent && isDraining && reported === "drained" ? this.#options.reconciler.switchover.progress : null;
    if (reported === "down") this.#seen.delete(String(name));
    else this.#seen.set(String(name), { atMs: clock.now(), digest, drainedFor, usesLookup: usesLookup === true });
    // A pooler has one request open at a time, so one that is still draining must be free to report again.
    if (isCurrent && !(isDraining && reported === "serving")) {
      const poll = new AbortController();
      this.#polls.set(poll, revision);
      await sleep(clock, routePollMs, poll.signal);
      this.#polls.delete(poll);
      this.#requireKey(digest);
    }
    return this.#route();
  }

  /** Call when the route may have changed. */
  notify(): void {
    if (this.#isAuthoritative) void this.#sweep.poll();
    if (this.#polls.size === 0) return;
    const current = this.#revision();
    for (const [poll, revision] of this.#polls) if (revision !== current) poll.abort();
  }

  #isRegistered(digest: unknown): boolean {
    return this.#options.state().poolerKeys?.some((known) => known === digest) === true;
  }

  /** True on the serving primary. Keys are registered through it, whereas another node may not know a new key yet. */
  get #isAuthoritative(): boolean {
    const { state, selfId, readBarrier } = this.#options;
    return currentHolder(state()) === selfId && readBarrier.caughtUp && this.#status() !== "hold";
  }

  /** A follower closes its pooler when it is told "revoked-key". */
  #requireKey(digest: unknown): void {
    if (this.#isRegistered(digest)) return;
    if (this.#isAuthoritative) throw revokedKey(String(digest));
    throw new CommandError("not-authenticated", "the pooler key is not registered", "Run pg_replica pgbouncer again.");
  }

  #revision(): string {
    return `${this.#options.driver.status().applied} ${this.#status()}`;
  }

  #status(): Route["status"] {
    const { selfId, lease, reconciler, gossip } = this.#options;
    const state = this.#options.state();
    const holder = currentHolder(state);
    // Only the primary knows when it stops and when it is back.
    const pause = plannedPause(state);
    if (pause !== null && (pause.outlastsOpening || holder !== selfId)) return "hold";
    if (holder === selfId) {
      const isWritable = lease.open && lease.live && tokensEqual(lease.token, state.current);
      if (!isWritable || reconciler.leaving || reconciler.serverGone) return "hold";
      return reconciler.switchover.progress?.draining ? "drain" : "open";
    }
    if (holder === null || state.phase.kind !== "steady" || isReleased(state)) return "hold";
    const said = gossip.get(holder)?.gossip;
    if (said?.restartWaitMs !== undefined) return "hold";
    const isLeaving = said?.switchover?.draining || said?.state === "stopping" || said?.state === "stopped";
    return state.handover !== null && isLeaving ? "hold" : "open";
  }

  #route(): Route {
    const state = this.#options.state();
    const holder = memberById(state, currentHolder(state) ?? 0);
    const pause = plannedPause(state);
    return {
      revision: this.#revision(),
      token: state.current ?? { term: 0, index: 0 },
      applied: this.#options.driver.status().applied,
      fromHolder: holder?.id === this.#options.selfId,
      status: this.#status(),
      ...(pause && { holdMs: pause.holdMs }),
      primary: holder === undefined ? null : serverAddress(holder),
      agents: state.members.flatMap(({ httpAddress }) =>
        httpAddress === null ? [] : [httpAddress.startsWith("https://") ? httpAddress : `http://${httpAddress}`],
      ),
    };
  }
}

function serverAddress({ name, dsn, address }: Member): ServerAddress {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("host") ?? splitAddress(address).host;
  return { name, host, port: Number(parameters.get("port") ?? 5432) };
}
