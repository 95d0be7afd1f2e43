/** What this node has pledged, followed and been, durable before it is acted on (docs/internals/protocol.md section 7). */

import { compareTokens, formatToken, newerToken, parseToken, tokensEqual } from "../../control/index.js";
import type { Token } from "../../control/types.js";
import type { NodeState } from "../../storage/types.js";
import type { StateStore } from "../environment.js";

export interface NodeRecordOptions {
  readonly nodeState: NodeState;
  readonly store: Pick<StateStore, "writeNodeState">;
  /** Of this machine, as `NodeState.promotedIn` keeps it. */
  readonly bootId: string;
}

const noToken = "0.0";

export class NodeRecord {
  readonly #options: NodeRecordOptions;
  #state: NodeState;
  #saving: Promise<void> = Promise.resolve();

  constructor(options: NodeRecordOptions) {
    this.#options = options;
    this.#state = options.nodeState;
  }

  get pledge(): Token | null {
    return optionalToken(this.#state.pledge);
  }

  get pointedAt(): Token | null {
    return optionalToken(this.#state.pointedAt);
  }

  get promotedUnder(): Token | null {
    return optionalToken(this.#state.promotedUnder);
  }

  /** The machine has not been started since the promotion. */
  get isPromotedInThisBoot(): boolean {
    return this.#state.promotedIn === this.#options.bootId;
  }

  /** The rejoin that is not complete: local WAL was given up, and the marker of the primary that was to replace it is not here yet. */
  rejoinUnder(marker: Token | null): Token | null {
    const rejoin = optionalToken(this.#state.rejoin);
    return rejoin !== null && (marker === null || compareTokens(marker, rejoin) < 0) ? rejoin : null;
  }

  /** Once the server has shown the marker that a rejoin was to bring: after a start it may let nobody in. */
  async forgetRejoin(marker: Token | null): Promise<void> {
    if (this.#state.rejoin !== noToken && this.rejoinUnder(marker) === null) await this.#save({ rejoin: noToken });
  }

  /** `NodeState.newestTimeline`. */
  get newestTimeline(): number {
    return this.#state.newestTimeline;
  }

  saveNewestTimeline(newestTimeline: number): Promise<void> {
    return this.#save({ newestTimeline });
  }

  saveRejoin(token: Token): Promise<void> {
    return this.#save({ rejoin: formatToken(token) });
  }

  /**
   * @param marker in the node's data. A copy may have come from a primary that was promoted anew since it was asked for, and after a start
   *   the server may let nobody in who could look.
   */
  savePledge(token: Token, marker: Token | null = null): Promise<void> {
    const branch = newerToken(this.pointedAt, marker);
    return this.#save({ pledge: formatToken(token), ...(branch === null ? {} : { pointedAt: formatToken(branch) }) });
  }

  savePointedAt(token: Token): Promise<void> {
    return this.#save({ pointedAt: formatToken(token) });
  }

  async savePromotion(token: Token): Promise<void> {
    if (tokensEqual(this.promotedUnder, token)) return;
    const named = formatToken(token);
    await this.#save({ promotedUnder: named, promotedIn: this.#options.bootId, pledge: named });
  }

  /**
   * Before the lease of `token` is given back: this node never takes it up again, not in a later life either. A release whose
   * outcome is not known may still be committed, and from then on nobody waits for this lease.
   */
  async renounce(token: Token): Promise<void> {
    if (tokensEqual(this.promotedUnder, token)) return;
    await this.#save({ promotedUnder: formatToken(token), promotedIn: this.#options.bootId });
  }

  /** Records whether the lease of `promotedUnder` can only be held in this boot of this machine. */
  saveLeaseBoot(isThisBoot: boolean): Promise<void> {
    return this.#save({ promotedIn: isThisBoot ? this.#options.bootId : "" });
  }

  /** One after the other, each on top of the one before: two at once would lose one of the two. */
  #save(change: Partial<NodeState>): Promise<void> {
    const saved = this.#saving.then(async () => {
      const next: NodeState = { ...this.#state, ...change };
      await this.#options.store.writeNodeState(next);
      this.#state = next;
    });
    // The caller of each sees its error; the queue only keeps the order.
    this.#saving = saved.catch(() => undefined);
    return saved;
  }
}

function optionalToken(text: string): Token | null {
  return text === noToken ? null : parseToken(text);
}
