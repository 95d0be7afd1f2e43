/** All the ways in which the agent stops its own server. Once one has begun, the reconciler performs no other action. */

import type { NodeAction } from "../../control/decisions.js";
import { describeError } from "../../control/errors.js";
import { formatToken } from "../../control/index.js";
import { inSameSite } from "../../control/sites/policy.js";
import type { Lsn, Report, Token } from "../../control/types.js";
import type { RejoinIntent } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster, StateStore } from "../environment.js";
import type { LeaseKeeper } from "../failover/lease.js";
import type { Link } from "../process/supervisor-link.js";
import { sleep } from "../runtime/clock.js";

export interface ShutdownOptions extends NodeContext {
  readonly lease: Pick<LeaseKeeper, "forget">;
  readonly link: Pick<Link, "expire">;
  readonly store: Pick<StateStore, "writeFile">;
  readonly postmaster: Pick<Postmaster, "stop" | "waitForShutdownCheckpoint" | "endBackends">;
}

/** How long a shutdown may take before it is escalated to immediate mode. */
const stopPatienceMs = 60_000;
const handoverPatienceMs = 10_000;
/** PostgreSQL's shutdown waits for every receiver to get all WAL, including a stalled or lagging subscriber. */
const receiverPatienceMs = 2000;
const insistEveryMs = 500;

export class Shutdown {
  readonly #options: ShutdownOptions;
  #underWay: boolean;
  #rejoining: boolean;
  #isRestart = false;
  #stopAskedAtMs = 0;

  constructor(options: ShutdownOptions) {
    this.#options = options;
    this.#rejoining = options.config().standsInFor === "rejoin";
    this.#underWay = this.#rejoining;
  }

  /** True once the server has been told to stop or has been fenced for a switchover. */
  get isUnderWay(): boolean {
    return this.#underWay;
  }

  /** True until the server is back from a rejoin, including in the vote-only agent. */
  get isRejoining(): boolean {
    return this.#rejoining;
  }

  /** The report that a stopping node sends during candidate selection. */
  report(): Exclude<Report, { kind: "position" }> {
    return this.#rejoining ? { kind: "rejoining" } : { kind: "unable", why: "the server is being stopped" };
  }

  async demote(): Promise<void> {
    this.#underWay = true;
    this.#options.lease.forget();
    try {
      await this.#options.link.expire();
    } finally {
      // Stop even if the supervisor does not reply. The lease expires by itself.
      this.#stop("immediate");
    }
  }

  /** Stops the server for a restart. The lease is handled as in any other shutdown. */
  restart(): void {
    this.#isRestart = true;
    this.#underWay = true;
    this.#stop("fast");
  }

  /** @param unfinished the token of an earlier rejoin that has not completed */
  async rejoin(
    action: Extract<NodeAction, { type: "rejoin" }>,
    unfinished: Token | null,
    cloneSource?: string,
  ): Promise<void> {
    const { selfId, store } = this.#options;
    const state = this.#options.state();
    const { primary } = action;
    const others = state.members.filter(({ kind, id }) => kind === "data" && id !== selfId && id !== primary.id);
    const nearby = [...state.members.filter(({ id }) => id === primary.id), ...others]
      .filter((one) => inSameSite(one, this.#options.config()))
      .map(({ name }) => name);
    const intent: RejoinIntent = {
      format: 1,
      token: formatToken(action.token),
      source: { node: primary.name, dsn: primary.dsn },
      candidates: [...(action.otherSources ?? []), ...others].map(({ name, dsn }) => ({ node: name, dsn })),
      ...(action.otherSources && { inStandbyCluster: true }),
      method: action.method,
      ...(nearby.length === 0 ? {} : { nearby }),
      ...(cloneSource === undefined ? {} : { cloneSource }),
      node: this.#options.selfName,
      clusterId: state.clusterId,
      why: action.text,
      ...(unfinished === null ? {} : { unfinished: formatToken(unfinished) }),
      timeline: action.timeline,
      ...(action.unpromotedOn === undefined ? {} : { unpromotedOn: action.unpromotedOn }),
      ...(action.sharedTimeline === undefined ? {} : { sharedTimeline: action.sharedTimeline }),
      systemIdentifier: state.systemIdentifier,
    };
    await store.writeFile("rejoin.json", `${JSON.stringify(intent, null, 2)}\n`);
    this.#underWay = true;
    this.#rejoining = true;
    this.#stop("fast");
  }

  /**
   * @param receivers the PIDs of WAL senders that serve non-members
   * @returns the end of the shutdown checkpoint, or null on timeout. The failover then waits for the server to exit or
   * the lease to expire.
   */
  async handOver(receivers: readonly number[]): Promise<Lsn | null> {
    const { log, lease, link, announce, postmaster } = this.#options;
    this.#underWay = true;
    // Forget the token first, so that a confirmation in flight cannot extend the lease.
    lease.forget();
    try {
      await link.expire();
    } finally {
      this.#stop("fast");
      // This makes the next primary start holding new connections (`ConnectionHold`).
      announce();
      void this.#endLate(receivers);
    }
    try {
      return await postmaster.waitForShutdownCheckpoint(handoverPatienceMs);
    } catch (error) {
      // The lease is expired and the token forgotten, so this server can no longer acknowledge a commit.
      log.warning(
        `the server did not shut down in time for the switchover: ${describeError(error)}; forcing an immediate shutdown`,
      );
      this.#stop("immediate");
      return null;
    }
  }

  /**
   * Terminates lagging WAL senders. Before the shutdown checkpoint they prolong the outage; after it they keep this
   * node down.
   */
  async #endLate(receivers: readonly number[]): Promise<void> {
    const { clock, postmaster, log } = this.#options;
    await sleep(clock, receiverPatienceMs);
    // A walsender that is blocked in a send exits only on the second signal.
    for (let left = postmaster.endBackends(receivers); left > 0; left = postmaster.endBackends(receivers)) {
      log.warning(`terminating ${left} replication connections that have not received all WAL in time`);
      await sleep(clock, insistEveryMs);
    }
  }

  /** A hung archiver or a lost signal must not keep this node out of the cluster forever. */
  insist(): void {
    if (this.#options.clock.now() - this.#stopAskedAtMs < stopPatienceMs) return;
    if (this.#isRestart) {
      // Aborting a long shutdown checkpoint would cost a crash recovery and the contents of unlogged tables.
      this.#options.log.warning("still waiting for the server to shut down for the requested restart");
      this.#stop("fast");
      return;
    }
    this.#options.log.warning(`the server has not stopped within ${stopPatienceMs} ms; forcing an immediate shutdown`);
    this.#stop("immediate");
  }

  #stop(mode: "fast" | "immediate"): void {
    this.#stopAskedAtMs = this.#options.clock.now();
    this.#options.postmaster.stop(mode);
  }
}
