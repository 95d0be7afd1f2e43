/**
 * Announces the exit of a primary's server. The primary's agent gossips the exit, and each standby repeats it once it
 * has replayed all WAL received from that primary. The leader then knows every position without a round of candidate
 * selection.
 */

import { answerPatienceMs, countUnanswered } from "../../control/failover/tenure-end.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { currentHolder, promotionOf } from "../../control/state/queries.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Cancellation } from "../runtime/cancellation.js";
import type { Pledger } from "./pledge.js";

export interface ExitNoticeOptions extends NodeContext {
  readonly reconciler: { readonly pledger: Pick<Pledger, "settled">; readonly cancellation: Cancellation };
}

export class ExitNotice {
  readonly #options: ExitNoticeOptions;
  /** The token of the primary that exited; gossiped as `Gossip.endOf`. */
  token: Token | null = null;
  /** The local server's final WAL position, if it shut down cleanly. */
  lsn: Lsn | null = null;
  #awaited: Token | null = null;
  #onHeard: (() => void) | null = null;

  constructor(options: ExitNoticeOptions) {
    this.#options = options;
  }

  /**
   * Announces that the local server, the primary under `token`, has exited. The notice cannot be withdrawn, so none is
   * sent for an unopened promotion: after a crash of the machine, the next agent may still carry that promotion out.
   */
  ended(token: Token, lsn: Lsn | null): void {
    if (promotionOf(this.#options.state(), token)?.hasOpened !== true) return;
    this.token = token;
    this.lsn = lsn;
    this.#options.announce();
  }

  /**
   * Waits briefly for the standbys to report their positions. Call after `ended` and before releasing the lease. With
   * the positions known, one Raft commit can carry both the release and the next promotion.
   */
  async answered(): Promise<void> {
    let fewest = Number.POSITIVE_INFINITY;
    let stopTimer: (() => void) | undefined;
    await new Promise<void>((resolve) => {
      this.#onHeard = () => {
        const unanswered = this.#countUnanswered();
        if (unanswered >= fewest) return;
        fewest = unanswered;
        stopTimer?.();
        if (unanswered === 0) resolve();
        else stopTimer = this.#options.clock.after(answerPatienceMs, resolve);
      };
      this.#onHeard();
    });
    this.#onHeard = null;
  }

  /** The position is about to become false, if `prepare` replaces the data. */
  serverDetached(): void {
    this.token = null;
    this.lsn = null;
  }

  #countUnanswered(): number {
    const { state, gossip, clock } = this.#options;
    return countUnanswered(state(), this.token, gossip, clock.now());
  }

  /** Handles a peer's exit notice. If it is from the primary, repeats it once the received WAL is replayed. */
  async heard(from: NodeId, { endOf = null, writeLsn }: Gossip): Promise<void> {
    const { selfId, state, reconciler, announce } = this.#options;
    this.#onHeard?.();
    if (endOf === null || from === selfId || currentHolder(state()) !== from) return;
    if (!tokensEqual(state().current, endOf) || tokensEqual(this.#awaited, endOf)) return;
    this.#awaited = endOf;
    const isReplaced = () => !tokensEqual(state().lastGranted?.token ?? null, endOf);
    const seen = await reconciler.cancellation.run(isReplaced, (signal) =>
      reconciler.pledger.settled(writeLsn, signal),
    );
    if (seen === null) {
      this.#awaited = null;
      return;
    }
    this.token = endOf;
    announce();
  }
}
