/**
 * Decides when new connections wait for the local server to become the primary (`pg_replica.connection_wait`,
 * extension/fence/arrivals.c). A wrong guess costs a client at most that time, because the server ends a hold by itself on
 * timeout or when writes are enabled.
 */

import { expectedSuccessor } from "../../control/failover/switchover.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { currentHolder } from "../../control/state/queries.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Link } from "../link.js";
import type { Hooks } from "./hooks.js";

export interface ConnectionHoldOptions extends NodeContext {
  readonly link: Pick<Link, "holdConnections" | "admitConnections">;
  readonly hooks: Pick<Hooks, "mayVeto">;
}

export class ConnectionHold {
  readonly #options: ConnectionHoldOptions;
  /** The token of the last hold. Each token gets one hold, so that a stuck failover does not keep readers waiting. */
  #heldUnder: Token | null = null;
  #isHolding = false;

  constructor(options: ConnectionHoldOptions) {
    this.#options = options;
  }

  /** A hold may begin once the primary is stopping, because it then keeps no client from a working primary. */
  heard(from: NodeId, { state: reported, restartWaitMs }: Gossip): void {
    if (restartWaitMs !== undefined) return;
    if (reported !== "stopping" && reported !== "stopped") return;
    const { selfId, gossip, clock, hooks } = this.#options;
    const state = this.#options.state();
    if (state.phase.kind !== "steady" || currentHolder(state) !== from || hooks.mayVeto) return;
    if (expectedSuccessor({ state, gossip, now: clock.now() }) === selfId) this.#hold(state.current);
  }

  /** Called when this server is about to leave recovery under `token`. */
  promoting(token: Token): void {
    this.#hold(token);
  }

  /** Admits waiting clients if another node was chosen, so that they can move on to it. */
  stateChanged(): void {
    if (!this.#isHolding) return;
    const { selfId, link } = this.#options;
    const state = this.#options.state();
    const holder = currentHolder(state);
    if (holder === null || holder === selfId || tokensEqual(state.current, this.#heldUnder)) return;
    this.#isHolding = false;
    link.admitConnections();
  }

  #hold(token: Token | null): void {
    if (this.#options.config().connectionWaitMs === 0 || tokensEqual(token, this.#heldUnder)) return;
    this.#heldUnder = token;
    this.#isHolding = true;
    this.#options.link.holdConnections();
  }
}
