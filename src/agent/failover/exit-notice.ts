/**
 * The end of a primary's server, told around as it happens: the primary's agent says that it has ended, each standby that
 * all which came from there is replayed. The leader then knows who has what without asking for it in a recruit.
 */

import { currentHolder, tokensEqual } from "../../control/index.js";
import { answerPatienceMs, countUnanswered } from "../../control/tenure-end.js";
import type { Gossip, Lsn, Token } from "../../control/types.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Cancellation } from "../runtime/cancellation.js";
import type { Pledger } from "./pledge.js";

export interface ExitNoticeOptions extends NodeContext {
  readonly reconciler: { readonly pledger: Pick<Pledger, "settled">; readonly cancellation: Cancellation };
}

export class ExitNotice {
  readonly #options: ExitNoticeOptions;
  /** `Gossip.endOf`. */
  token: Token | null = null;
  /** Where the own server ended, if it was shut down in good order. */
  lsn: Lsn | null = null;
  #awaited: Token | null = null;
  #onHeard: (() => void) | null = null;

  constructor(options: ExitNoticeOptions) {
    this.#options = options;
  }

  /** This node's own server, the primary under `token`, has ended. */
  ended(token: Token, lsn: Lsn | null): void {
    this.token = token;
    this.lsn = lsn;
    this.#options.announce();
  }

  /**
   * After `ended`, and before the lease is given back: waits a moment for the standbys to say where they stand. With that known
   * one commit carries the release and the next promotion, and nobody is recruited in between.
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

  #countUnanswered(): number {
    const { state, gossip, clock } = this.#options;
    return countUnanswered(state(), this.token, gossip, clock.now());
  }

  /** The primary tells of its end: this node does as soon as it has replayed what came from there. */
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
