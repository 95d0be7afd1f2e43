/**
 * The one path of every shutdown, whoever asked for it. `ShutdownWatch` holds the time limits. Once the agent itself has
 * begun a shutdown, the reconciler performs no other action.
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction } from "../../control/failover/decisions.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { describeProcesses, type ShutdownPurpose, ShutdownWatch } from "../../control/server/shutdown-watch.js";
import type { ControlState } from "../../control/state/control-state.js";
import { inSameSite } from "../../control/state/policy.js";
import type { Report } from "../../control/state/promotion.js";
import type { Lsn } from "../../control/types.js";
import { areKnown, type NodeFacts } from "../../control/values/node-facts.js";
import type { Token } from "../../control/values/token.js";
import { formatToken } from "../../control/values/token.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { isSlotOf } from "../../postgres/replication/slots.js";
import type { NodeContext } from "../context.js";
import type { Postmaster, StateStore } from "../environment.js";
import type { Link } from "../link.js";
import { sleep } from "../runtime/clock.js";
import type { LeaseKeeper } from "./lease.js";
import type { WritableServerStatus } from "./status.js";

export interface ShutdownOptions extends NodeContext {
  readonly serverStatus: Pick<WritableServerStatus, "leaving" | "rejoining">;
  readonly lease: Pick<LeaseKeeper, "forget">;
  readonly link: Pick<Link, "expire">;
  readonly store: Pick<StateStore, "updateLifecycle">;
  readonly postmaster: Pick<
    Postmaster,
    "stop" | "skipRestartDelay" | "waitForShutdownCheckpoint" | "endBackends" | "shutdownProgress"
  >;
}

export type RecloneTerms = Pick<
  RejoinIntent,
  "cloneSource" | "isRequested" | "copyNeedsTurn" | "copyNeedsChecks" | "walMayExpire"
>;

/**
 * How long a switchover's shutdown checkpoint may go without progress. After that, the leader may have stopped waiting.
 */
const checkpointTimeoutMs = 10_000;
/**
 * How long replication consumers may delay a shutdown. PostgreSQL would wait until each has received all WAL, however
 * far behind it is, while clients are locked out.
 */
const consumerTimeoutMs = 2000;
const signalEveryMs = 500;
/** How often to check a shutdown's progress. Most shutdowns finish before the first check. */
const pollIntervalMs = 1000;
const remindEveryMs = 60_000;

/** The PIDs of the WAL senders that serve non-members, such as subscribers and `pg_receivewal`. */
export function consumersOf({ members }: ControlState, seen: ServerObservation | null): number[] {
  const others = seen?.standbys.filter(({ slotName }) => !members.some(({ id }) => isSlotOf(id, slotName))) ?? [];
  return others.map(({ pid }) => pid);
}

export class Shutdown {
  readonly #options: ShutdownOptions;
  readonly #status: ShutdownOptions["serverStatus"];
  #watch: ShutdownWatch | null = null;
  /** The mode that this agent has requested; null if it only watches. */
  #mode: "fast" | "immediate" | null = null;
  #remindAtMs = 0;
  #nextPollAtMs = 0;
  /** True if this node was the latest primary when the shutdown began. */
  #wasPrimary = false;
  #stopsFor: Gossip["stopsFor"];
  readonly #terminated = new Set<number>();

  constructor(options: ShutdownOptions) {
    this.#options = options;
    this.#status = options.serverStatus;
  }

  /** The report that a stopping node sends during candidate selection. */
  report(): Exclude<Report, { kind: "position" }> {
    return this.#status.rejoining ? { kind: "rejoining" } : { kind: "unable", why: "the server is being stopped" };
  }

  get advancedAtMs(): number | undefined {
    return this.#watch?.advancedAtMs;
  }

  get stopsFor(): Gossip["stopsFor"] {
    return this.#status.leaving ? this.#stopsFor : undefined;
  }

  /** @param whileFenced runs when the server can acknowledge no more commits, and before it is stopped */
  async demote(whileFenced?: () => Promise<void>): Promise<void> {
    this.#status.leaving = true;
    this.#options.lease.forget();
    try {
      await this.#options.link.expire();
      await whileFenced?.();
    } finally {
      // Stop even if the supervisor does not reply. The lease expires by itself.
      this.#begin("roleChange", "immediate");
    }
  }

  /**
   * Stops the server for a restart. The lease is handled as in any other shutdown.
   * @param consumers see `consumersOf`
   */
  restart(consumers: readonly number[] = []): void {
    this.#status.leaving = true;
    this.#options.postmaster.skipRestartDelay?.();
    this.#begin("restart", "fast", consumers);
    this.#announce("restart");
  }

  /** Called when any shutdown begins. One that a service manager or `pg_ctl` requested gets its limits here. */
  serverStopping(): void {
    if (this.#watch === null) this.#begin("external", null);
  }

  serverDetached(): void {
    this.#status.leaving = this.#status.rejoining;
  }

  /** @param unfinished the token of an earlier rejoin that has not completed */
  async rejoin(
    action: Extract<NodeAction, { type: "rejoin" }>,
    unfinished: Token | null,
    terms: RecloneTerms = {},
  ): Promise<void> {
    const { selfId, store, gossip } = this.#options;
    const state = this.#options.state();
    const { primary } = action;
    const others = state.members
      .filter(({ kind, id }) => kind === "data" && id !== selfId && id !== primary.id)
      .filter(({ id }) => !gossip.get(id)?.gossip.facts?.lacksVolume);
    const nearby = [...state.members.filter(({ id }) => id === primary.id), ...others]
      .filter((member) => inSameSite(member, this.#options.config()))
      .map(({ name }) => name);
    const isSuspect = (facts?: NodeFacts) => facts?.differs || (!terms.isRequested && !areKnown(facts));
    const suspects = others.filter(({ id }) => isSuspect(gossip.get(id)?.gossip.facts)).map(({ name }) => name);
    const intent: RejoinIntent = {
      format: 1,
      token: formatToken(action.token),
      source: { node: primary.name, dsn: primary.dsn },
      candidates: [...(action.otherSources ?? []), ...others].map(({ name, dsn }) => ({ node: name, dsn })),
      ...(action.otherSources && { inStandbyCluster: true }),
      ...(action.sourceStartedAt && { sourceStartedAt: action.sourceStartedAt }),
      method: action.method,
      ...(nearby.length === 0 ? {} : { nearby }),
      ...(suspects.length === 0 ? {} : { suspects }),
      ...terms,
      node: this.#options.selfName,
      clusterId: state.clusterId,
      why: action.text,
      ...(unfinished === null ? {} : { unfinished: formatToken(unfinished) }),
      timeline: action.timeline,
      ...(action.unpromotedOn === undefined ? {} : { unpromotedOn: action.unpromotedOn }),
      ...(action.sharedTimeline === undefined ? {} : { sharedTimeline: action.sharedTimeline }),
      systemIdentifier: state.systemIdentifier,
      ...(action.hold === undefined ? {} : { hold: action.hold, major: state.serverMajor }),
    };
    await store.updateLifecycle((record) => ({ ...record, order: intent }));
    this.#status.leaving = true;
    this.#status.rejoining = true;
    this.#options.postmaster.skipRestartDelay?.();
    this.#begin("roleChange", "fast");
    if (terms.isRequested) this.#announce("reinit");
  }

  /**
   * @param receivers see `consumersOf`
   * @returns the end of the shutdown checkpoint, or null if it comes too late. The failover then waits for the server to
   * exit or the lease to expire.
   */
  async stopForSwitchover(receivers: readonly number[]): Promise<Lsn | null> {
    const { lease, link } = this.#options;
    this.#status.leaving = true;
    // Forget the token first, so that a confirmation in flight cannot extend the lease.
    lease.forget();
    let watch: ShutdownWatch;
    try {
      await link.expire();
    } finally {
      watch = this.#begin("roleChange", "fast", receivers);
      // Gossip now, so that the next primary starts holding new connections (`ConnectionHold`).
      this.#announce("switchover");
    }
    return this.#awaitCheckpoint(watch);
  }

  async #awaitCheckpoint(watch: ShutdownWatch): Promise<Lsn | null> {
    const { clock, postmaster, state, log } = this.#options;
    for (let timeoutMs = checkpointTimeoutMs; ; timeoutMs = pollIntervalMs) {
      try {
        const lsn = await postmaster.waitForShutdownCheckpoint(timeoutMs);
        watch.checkpointCompleted(clock.now());
        return lsn;
      } catch (error) {
        this.enforceDeadlines();
        if (!watch.hasCheckpointAdvancedSince(clock.now() - checkpointTimeoutMs)) {
          // Force the shutdown. This is safe, because the expired lease and the forgotten token already prevent
          // commits.
          this.#force(
            `the server did not shut down in time for the switchover, waiting for ${watch.awaited}: ${describeError(error)}`,
          );
          return null;
        }
      }
      if (state().handover === null) {
        log.warning("the switchover continues as a failover, while this server finishes its shutdown checkpoint");
        return null;
      }
      // Pause to avoid a busy loop, because the wait fails at once if the server's files are unreadable.
      await sleep(clock, 10);
    }
  }

  /** Enforces the time limits of a shutdown in progress. Call it periodically until the postmaster has exited. */
  enforceDeadlines(): void {
    const { clock, log } = this.#options;
    const watch = this.#watch;
    const nowMs = clock.now();
    if (watch === null || nowMs < this.#nextPollAtMs) return;
    this.#nextPollAtMs = nowMs + pollIntervalMs;
    this.#observe(watch);
    if (this.#wasPrimary && !this.#isLatestPrimary()) watch.primaryReplaced(nowMs);
    if (this.#mode !== "immediate" && watch.isOverdue(nowMs)) {
      const seconds = Math.round(watch.stalledForMs(nowMs) / 1000);
      const how = seconds > 0 ? `has made no progress for ${seconds} s` : "is taking too long";
      const kept = watch.isClean ? "; its checkpoint is complete, and unarchived WAL stays queued" : "";
      this.#force(`the shutdown ${how}, waiting for ${watch.awaited}${kept}`);
      return;
    }
    const late = watch.dispensable(nowMs).filter(({ pid }) => !this.#terminated.has(pid));
    if (late.length > 0) {
      void this.#terminate(
        late.map(({ pid }) => pid),
        () => `asking ${describeProcesses(late)} to exit, so that the shutdown can finish`,
      );
    }
    if (nowMs < this.#remindAtMs) return;
    log.warning(`the shutdown is still waiting for ${watch.awaited}`);
    // Repeat the stop request, in case the signal was lost.
    this.#request(this.#mode);
  }

  #begin(
    purpose: ShutdownPurpose,
    mode: "fast" | "immediate" | null,
    consumers: readonly number[] = [],
  ): ShutdownWatch {
    const { clock } = this.#options;
    this.#watch = new ShutdownWatch(purpose, clock.now());
    this.#wasPrimary = this.#isLatestPrimary();
    this.#nextPollAtMs = clock.now() + pollIntervalMs;
    this.#request(mode);
    if (consumers.length > 0) {
      const text = (count: number) =>
        `terminating ${count} replication connections that have not received all WAL in time`;
      clock.after(consumerTimeoutMs, () => void this.#terminate(consumers, text));
    }
    return this.#watch;
  }

  /** Gossips at once, because the agent may have exited before its next round. */
  #announce(purpose: Gossip["stopsFor"]): void {
    this.#stopsFor = purpose;
    this.#options.sendGossip();
  }

  #isLatestPrimary(): boolean {
    return this.#options.state().lastGranted?.holder === this.#options.selfId;
  }

  #observe(watch: ShutdownWatch): void {
    const { postmaster, clock, log } = this.#options;
    try {
      const progress = postmaster.shutdownProgress?.();
      if (progress !== undefined) watch.observe(progress, clock.now());
    } catch (error) {
      log.debug(`could not observe the shutdown: ${describeError(error)}`);
    }
  }

  /** @param describe returns the log message, given how many of the processes were still running */
  async #terminate(pids: readonly number[], describe: (count: number) => string): Promise<void> {
    const { clock, postmaster, log } = this.#options;
    for (const pid of pids) this.#terminated.add(pid);
    try {
      const count = postmaster.endBackends(pids);
      if (count === 0) return;
      log.warning(describe(count));
      // Repeat the signal, because a WAL sender that is blocked in a send exits only on the second one.
      do await sleep(clock, signalEveryMs);
      while (postmaster.endBackends(pids) > 0);
    } catch (error) {
      log.warning(`could not terminate process ${pids.join(", ")}: ${describeError(error)}`);
    }
  }

  #force(why: string): void {
    this.#options.log.warning(`${why}; forcing an immediate shutdown`);
    this.#request("immediate");
  }

  #request(mode: "fast" | "immediate" | null): void {
    this.#mode = mode;
    this.#remindAtMs = this.#options.clock.now() + remindEveryMs;
    if (mode !== null) this.#options.postmaster.stop(mode);
  }
}
