/** The latest status that each member has gossiped, and when it arrived. */

import { completeGossip } from "../../control/diagnosis/older-releases.js";
import type { Gossip, Reached } from "../../control/peers/gossip.js";
import { furthest, type Heard, type HeardGossip, hear, unbrokenSince } from "../../control/peers/heard.js";
import type { Lsn } from "../../control/values/lsn.js";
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

  /** Includes this node's own status. */
  get gossip(): HeardGossip {
    return this.#heard;
  }

  /** The highest timeline that any member has reported to this agent. */
  get newestTimeline(): number {
    return this.#newestTimeline;
  }

  /** Call when this node starts accepting peer connections. */
  listening(): void {
    this.#listeningSinceMs = this.#now();
  }

  note(id: NodeId, gossip: Gossip): void {
    this.#newestTimeline = Math.max(this.#newestTimeline, gossip.timeline ?? 1);
    if (gossip.youReached !== undefined) this.#ownReached = furthest(this.#ownReached, gossip.youReached);
    const heard = hear(this.#withCollations(id, completeGossip(gossip)), id, this.#heard, this.#now());
    // Only the peers remember the position that this node reported before its agent restarted.
    const reached = id === this.#selfId ? furthest(heard.reached, this.#ownReached) : heard.reached;
    const unbrokenSinceMs = unbrokenSince(this.#heard.get(id), heard, this.#leaseMs());
    this.#heard.set(id, { ...heard, reached, unbrokenSinceMs });
  }

  /** A node whose server is down reports no collations, but those of the last primary may still be needed (`indexCollations`). */
  #withCollations(id: NodeId, gossip: Gossip): Gossip {
    const isUnknown = gossip.role === "stopped" && Object.keys(gossip.collations ?? {}).length === 0;
    const collations = isUnknown ? this.#heard.get(id)?.gossip.collations : undefined;
    return collations === undefined ? gossip : { ...gossip, collations };
  }

  /** Forgets nodes that are no longer members. */
  keepOnly(others: ReadonlySet<NodeId>): void {
    for (const id of [...this.#heard.keys()]) if (id !== this.#selfId && !others.has(id)) this.#heard.delete(id);
  }

  /** True if the member was heard from within the last lease period. */
  isAlive(id: NodeId): boolean {
    const heard = this.#heard.get(id);
    return heard !== undefined && this.#now() - heard.receivedAtMs <= this.#leaseMs();
  }

  /** Like `isAlive`, but the member must not report this node as silent either. */
  isInTouch(id: NodeId): boolean {
    return this.isAlive(id) && this.#heard.get(id)?.gossip.unheard?.includes(this.#selfId) !== true;
  }

  /** True until this agent has been listening for a whole lease period. */
  get isNew(): boolean {
    return this.#now() - this.#listeningSinceMs < this.#leaseMs();
  }

  /** Like `isAlive`, but a silent member counts as dead only after this agent has listened for a whole lease period. */
  mayLive(id: NodeId): boolean {
    return id === this.#selfId || this.isNew || this.isAlive(id);
  }

  /** The start of the oldest WAL that the given node still has. */
  oldestLsn(id: NodeId | undefined): Lsn | null {
    return id === undefined ? null : (this.#heard.get(id)?.gossip.oldestLsn ?? null);
  }
}
