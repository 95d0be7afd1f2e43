/**
 * Finds out whether a silent primary's processes are gone. A paused host accepts connections or does not answer, so one
 * that refuses them on both ports has failed, and `pg_replica.failover_delay` would only lengthen the outage.
 */

import type { Member } from "../../control/state/member.js";
import type { Millis } from "../../raft/types.js";
import type { Network } from "../environment.js";
import type { Clock } from "../runtime/clock.js";

/** Each attempt costs a live server a process. */
const retryMs = 500;

interface Attempts {
  nextAtMs: Millis;
  isRefused: boolean;
}

export class RefusalProbe {
  readonly #clock: Pick<Clock, "now">;
  readonly #network: Pick<Network, "refusesConnections">;
  /** Each silence has its own object, so that a late answer cannot count towards the next one. */
  #attempts: Attempts | null = null;

  constructor(clock: Pick<Clock, "now">, network: Pick<Network, "refusesConnections">) {
    this.#clock = clock;
    this.#network = network;
  }

  get isRefused(): boolean {
    return this.#attempts?.isRefused === true;
  }

  /** Call on every tick while `primary` is silent. */
  poll(primary: Member, timeoutMs: Millis): void {
    this.#attempts ??= { nextAtMs: Number.NEGATIVE_INFINITY, isRefused: false };
    const attempts = this.#attempts;
    if (this.#clock.now() < attempts.nextAtMs) return;
    attempts.nextAtMs = Number.POSITIVE_INFINITY;
    void this.#network
      .refusesConnections(primary, timeoutMs)
      // An address that cannot be tested is no evidence.
      .catch(() => false)
      .then((isRefused) => {
        attempts.isRefused = isRefused;
        attempts.nextAtMs = this.#clock.now() + retryMs;
      });
  }

  reset(): void {
    this.#attempts = null;
  }
}
