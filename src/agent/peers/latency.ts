/** Compares the round-trip time to each peer with the lease. */
import { maxRoundTripMs } from "../../control/failover/lease.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { NodeId } from "../../raft/types.js";
import type { Logger } from "../runtime/logger.js";

export interface LatencyOptions {
  readonly state: () => Pick<ControlState, "members" | "leaseMs">;
  /** Null while the peer is not connected. */
  readonly roundTripMs: (id: NodeId) => number | null;
  readonly log: Logger;
}

export class Latency {
  readonly #options: LatencyOptions;
  readonly #tooSlow = new Set<NodeId>();

  constructor(options: LatencyOptions) {
    this.#options = options;
  }

  /** The longest round trip to a connected peer, capped at what the lease supports. */
  get longestMs(): number {
    const { members, leaseMs } = this.#options.state();
    return Math.min(
      maxRoundTripMs(leaseMs),
      Math.max(0, ...members.map(({ id }) => this.#options.roundTripMs(id) ?? 0)),
    );
  }

  /** Call regularly. Logs when a peer crosses the limit in either direction. */
  check(): void {
    const { state, roundTripMs, log } = this.#options;
    const { members, leaseMs } = state();
    for (const { id, name } of members) {
      const ms = roundTripMs(id);
      if (ms === null) continue;
      const isTooSlow = ms > maxRoundTripMs(leaseMs);
      if (isTooSlow === this.#tooSlow.has(id)) continue;
      const measured = `round trip to node "${name}" takes ${Math.ceil(ms)} ms`;
      if (isTooSlow) {
        this.#tooSlow.add(id);
        log.warning(
          `${measured}, more than a quarter of the ${leaseMs} ms lease: raise pg_replica.failover_timeout_ms to at least ${4 * Math.ceil(ms)}`,
        );
      } else {
        this.#tooSlow.delete(id);
        log.info(`${measured} and fits the lease again`);
      }
    }
  }
}
