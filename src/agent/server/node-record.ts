/**
 * This node's pledge, upstream and last promotion. Each is durable before it is acted on (docs/internals/protocol.md
 * section 7).
 */

import type { OwnSuspicion } from "../../control/server/last-copy.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens, formatToken, newerToken, parseToken, tokensEqual } from "../../control/values/token.js";
import type { NodeState } from "../../storage/types.js";
import type { StateStore } from "../environment.js";

export interface NodeRecordOptions {
  readonly nodeState: NodeState;
  readonly store: Pick<StateStore, "writeNodeState">;
  /** This machine's boot ID, as stored in `NodeState.promotedIn`. */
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

  get openedUnder(): Token | null {
    return optionalToken(this.#state.openedUnder ?? noToken);
  }

  async saveOpening(token: Token): Promise<void> {
    if (!tokensEqual(this.openedUnder, token)) await this.#save({ openedUnder: formatToken(token) });
  }

  /** True if the machine has not rebooted since the promotion. */
  get isPromotedInThisBoot(): boolean {
    return this.#state.promotedIn === this.#options.bootId;
  }

  /**
   * Returns the token of an unfinished rejoin: local WAL was discarded, and the new primary's marker has not arrived.
   * Enforces invariant rejoining-has-no-position.
   */
  rejoinUnder(marker: Token | null): Token | null {
    const rejoin = optionalToken(this.#state.rejoin);
    return rejoin !== null && (marker === null || compareTokens(marker, rejoin) < 0) ? rejoin : null;
  }

  /**
   * Clears the rejoin once its marker is seen. After a restart, the server may reject the connection needed to check
   * again.
   */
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

  get suspicion(): OwnSuspicion | null {
    return this.#state.suspicion ?? null;
  }

  /** Writes nothing if the record already has this suspicion. */
  async saveSuspicion(suspicion: OwnSuspicion | null): Promise<void> {
    if (JSON.stringify(suspicion) !== JSON.stringify(this.suspicion))
      await this.#save({ suspicion: suspicion ?? undefined });
  }

  saveRejoin(token: Token): Promise<void> {
    return this.#save({ rejoin: formatToken(token) });
  }

  /**
   * @param marker the marker in the node's data. It is recorded because a clone's source may have been promoted again
   * since the clone was requested, and a restarted server may reject the connection needed to read it.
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
   * Records that this node never takes the lease of `token` again, even after a restart. Call before releasing it: a
   * release with an unknown outcome may still commit, and after that no node waits for this lease.
   * Enforces invariant release-is-final.
   */
  async renounce(token: Token): Promise<void> {
    if (tokensEqual(this.promotedUnder, token)) return;
    await this.#save({ promotedUnder: formatToken(token), promotedIn: this.#options.bootId });
  }

  /** Records that the data is that with which the generation of `token` began. Its opener counts as promoted under it. */
  saveGeneration(token: Token, isOpener: boolean): Promise<void> {
    const named = formatToken(token);
    return this.#save({
      rejoin: noToken,
      ...(this.suspicion !== null && { suspicion: undefined }),
      ...(isOpener ? { promotedUnder: named, promotedIn: "" } : { pointedAt: named }),
    });
  }

  /** Records whether the lease of `promotedUnder` can only be held in this boot of this machine. */
  saveLeaseBoot(isThisBoot: boolean): Promise<void> {
    return this.#save({ promotedIn: isThisBoot ? this.#options.bootId : "" });
  }

  /** Serializes updates, because one of two concurrent updates would be lost. */
  #save(change: Partial<NodeState>): Promise<void> {
    const saved = this.#saving.then(async () => {
      const next: NodeState = { ...this.#state, ...change };
      await this.#options.store.writeNodeState(next);
      this.#state = next;
    });
    // Each caller receives its own error; the queue only preserves the order.
    this.#saving = saved.catch(() => undefined);
    return saved;
  }
}

function optionalToken(text: string): Token | null {
  return text === noToken ? null : parseToken(text);
}
