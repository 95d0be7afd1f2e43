/**
 * Startup read barrier. The commit index on disk may be stale, and a restarted agent that acted on stale state could remove
 * a primary's synchronous standbys. Enforces invariant list-follows-log.
 */
import type { LogIndex, NodeId, ReadState, ReadToken } from "../../raft/types.js";

export interface ReadBarrierOptions {
  /** The Raft leader, or 0 if none is known. */
  readonly leader: () => NodeId;
  /** Requests the commit index, confirmed by a quorum. */
  readonly readIndex: () => ReadToken;
  readonly applied: () => LogIndex;
  readonly now: () => number;
  /** Interval between requests. Earlier requests stay valid. */
  readonly timeoutMs: () => number;
}

export class ReadBarrier {
  readonly #options: ReadBarrierOptions;
  #askedAtMs = Number.NEGATIVE_INFINITY;
  /** Covers every entry that was committed before this process started. */
  #index: LogIndex | null = null;
  /** The requests since `renew`; null if any read will do. */
  #asked: ReadToken[] | null = null;

  constructor(options: ReadBarrierOptions) {
    this.#options = options;
  }

  get caughtUp(): boolean {
    return this.#index !== null && this.#options.applied() >= this.#index;
  }

  /** Call regularly. Does nothing once a read has been confirmed. */
  ask(): void {
    const { leader, now, readIndex, timeoutMs } = this.#options;
    if (this.#index !== null || leader() === 0 || now() - this.#askedAtMs < timeoutMs()) return;
    this.#askedAtMs = now();
    const token = readIndex();
    this.#asked?.push(token);
  }

  /** Waits again, for every entry that has been committed by now. */
  renew(): void {
    this.#index = null;
    this.#asked = [];
    this.#askedAtMs = Number.NEGATIVE_INFINITY;
    this.ask();
  }

  /**
   * Records a confirmed read. Before the first `renew`, any read counts, however late, because the Raft node confirms
   * only reads that this process requested.
   * @returns true if the agent caught up with this call
   */
  confirmed({ index, token }: ReadState): boolean {
    if (this.#index !== null) return false;
    if (this.#asked?.every(({ term, sequence }) => term !== token.term || sequence !== token.sequence)) return false;
    this.#index = index;
    return this.caughtUp;
  }
}
