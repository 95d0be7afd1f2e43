/** Tracks whether this node can reach a majority and is still a member. Each change is logged once. */

import { describeError } from "../../control/errors.js";
import { isFormerMember, majorityOf } from "../../control/state/queries.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { StateStore } from "../environment.js";
import type { GossipTable } from "./gossip.js";

export interface QuorumStatusOptions extends NodeContext {
  readonly driver: Pick<RaftDriver, "status" | "state">;
  readonly gossipTable: Pick<GossipTable, "isAlive">;
  readonly store?: Pick<StateStore, "removal">;
}

export class QuorumStatus {
  readonly #options: QuorumStatusOptions;
  readonly #sinceMs: number;
  #leaderSeenAtMs = 0;
  #ledSinceMs: number | null = null;
  /** What was last logged about the lack of a leader. An election can also fail among members that reach each other. */
  #outage: "no-majority" | "no-leader" | null = null;
  #isRemovalLogged = false;
  #isRemovalNoted: boolean;

  constructor(options: QuorumStatusOptions) {
    this.#options = options;
    this.#sinceMs = options.clock.now();
    this.#isRemovalNoted = options.store?.removal?.isNoted() ?? false;
  }

  /** The time since this node last knew a Raft leader. */
  get leaderSeenAgoMs(): number {
    return this.#options.clock.now() - this.#leaderSeenAtMs;
  }

  get hasSeenLeader(): boolean {
    return this.#leaderSeenAtMs !== 0;
  }

  /** How long a leader has been known without interruption, or 0 if none is known. */
  get ledForMs(): number {
    return this.#ledSinceMs === null ? 0 : this.#options.clock.now() - this.#ledSinceMs;
  }

  get isRemoved(): boolean {
    const { driver, selfId } = this.#options;
    return this.#isRemovalNoted || driver.status().removedAt > 0 || isFormerMember(driver.state, selfId);
  }

  /**
   * True once a removed node may stop. Until a Raft configuration without its vote is committed, a majority may need
   * that vote. The node also campaigns until then (R26), and stopping would waste each election that it wins.
   */
  get isDismissed(): boolean {
    const { driver, selfId } = this.#options;
    const { removedAt, hasVote } = driver.status();
    return removedAt > 0 || (isFormerMember(driver.state, selfId) && !hasVote);
  }

  /** Call on every tick. */
  poll(): void {
    const { driver, log, config, clock } = this.#options;
    const isLed = driver.status().leader !== 0;
    if (isLed) this.#leaderSeenAtMs = clock.now();
    this.#ledSinceMs = isLed ? (this.#ledSinceMs ?? clock.now()) : null;
    // A leader contacts only members.
    this.#noteRemoval(this.isDismissed || (this.#isRemovalNoted && !isLed));
    this.#noteOutage(isLed);
    if (this.#isRemovalLogged || !this.#isRemovalNoted) return;
    this.#isRemovalLogged = true;
    log.error(
      `this node was removed from the cluster and no longer votes or follows a primary. Stop its server. To join again as a new member, run "pg_replica setup --join" with a new token, or after a manual setup, move its state directory ${config().stateDir} aside and start the server`,
    );
  }

  #noteRemoval(isRemoved: boolean): void {
    if (isRemoved === this.#isRemovalNoted) return;
    this.#isRemovalNoted = isRemoved;
    const { store, log } = this.#options;
    store?.removal
      ?.note(isRemoved)
      .catch((error: unknown) =>
        log.warning(`could not record whether this node is a member: ${describeError(error)}`),
      );
  }

  #noteOutage(isLed: boolean): void {
    const { driver, gossipTable, log, clock, selfId } = this.#options;
    if (isLed) {
      if (this.#outage === "no-majority") log.info("a majority of the members is reachable again");
      if (this.#outage === "no-leader") log.info("this node knows a Raft leader again");
      this.#outage = null;
      return;
    }
    const leaseMs = this.#options.leaseMs();
    if (this.#outage === "no-majority" || this.#isRemovalNoted) return;
    if (clock.now() - Math.max(this.#leaderSeenAtMs, this.#sinceMs) <= leaseMs) return;
    const silent = driver.state.members.filter(({ id }) => id !== selfId && !gossipTable.isAlive(id));
    const { voters } = driver.status().config;
    const heard = voters.filter((voter) => !silent.some(({ id }) => id === voter));
    const outage = silent.length > 0 && heard.length < majorityOf(voters.length) ? "no-majority" : "no-leader";
    if (outage === this.#outage) return;
    this.#outage = outage;
    const names = silent.length === 0 ? "" : ` (no contact with: ${silent.map(({ name }) => name).join(", ")})`;
    log.warning(
      outage === "no-majority"
        ? `no majority of the members has been reachable for ${leaseMs} ms${names}; promotions and writes are blocked until a majority returns`
        : `this node has known no Raft leader for ${leaseMs} ms${names}; promotions and writes need one to be elected`,
    );
  }
}
