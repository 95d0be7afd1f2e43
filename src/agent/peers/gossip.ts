/** What the other members say of themselves, and how long ago they said it. */
import { furthest, type Heard, type HeardGossip, hear } from "../../control/heard.js";
import type { Gossip, Lsn, Reached } from "../../control/types.js";
import type { NodeId } from "../../raft/types.js";

export class GossipTable {
  readonly #selfId: NodeId;
  readonly #leaseMs: () => number;
  readonly #now: () => number;
  readonly #heard = new Map<NodeId, Heard>();
  #listeningSinceMs = 0;
  #ownReached: Reached | undefined;
  #newestTimeline = 1;

  constructor(selfId: NodeId, leaseMs: () => number, now: () => number) {
    this.#selfId = selfId;
    this.#leaseMs = leaseMs;
    this.#now = now;
  }

  /** This node's own words are among them. */
  get gossip(): HeardGossip {
    return this.#heard;
  }

  /** That any member was ever on, as far as it was told here. */
  get newestTimeline(): number {
    return this.#newestTimeline;
  }

  /** The others can reach this node from now on. */
  listening(): void {
    this.#listeningSinceMs = this.#now();
  }

  note(id: NodeId, gossip: Gossip): void {
    this.#newestTimeline = Math.max(this.#newestTimeline, gossip.timeline ?? 1);
    if (gossip.youReached !== undefined) this.#ownReached = furthest(this.#ownReached, gossip.youReached);
    const heard = hear(gossip, id, this.#heard, this.#now());
    // What an earlier life of this node has said only the others remember.
    const reached = id === this.#selfId ? furthest(heard.reached, this.#ownReached) : heard.reached;
    this.#heard.set(id, { ...heard, reached });
  }

  /** Who is no member any more is forgotten. */
  keepOnly(others: ReadonlySet<NodeId>): void {
    for (const id of [...this.#heard.keys()]) if (id !== this.#selfId && !others.has(id)) this.#heard.delete(id);
  }

  /** Heard of within a lease. */
  isAlive(id: NodeId): boolean {
    const heard = this.#heard.get(id);
    return heard !== undefined && this.#now() - heard.receivedAtMs <= this.#leaseMs();
  }

  /** This agent has not listened for a lease yet. */
  get isNew(): boolean {
    return this.#now() - this.#listeningSinceMs < this.#leaseMs();
  }

  /** Who was not heard of is dead only for an agent that has listened for a lease. */
  mayLive(id: NodeId): boolean {
    return id === this.#selfId || this.isNew || this.isAlive(id);
  }

  /** Where the oldest WAL begins that this node still has. */
  oldestLsn(id: NodeId | undefined): Lsn | null {
    return id === undefined ? null : (this.#heard.get(id)?.gossip.oldestLsn ?? null);
  }
}
