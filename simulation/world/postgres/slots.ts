/** One server's user slots, oldest WAL and archive queue. One counter stands for both WAL positions and transaction IDs. */

import { catalogGuard, type LocalSlot, walGuard } from "../../../src/control/retention/slot-rules.js";
import type { Successors } from "../../../src/control/server/successors.js";
import { type SlotState, smallSnapshotLength } from "../../../src/control/state/retention.js";
import type { Conditions } from "../conditions/conditions.js";
import { confirmedBy, type Peer } from "./replication.js";
import { branchAt, fromLsn, toLsn } from "./wal.js";

/** A segment is identified by the position before its first record. */
export const segmentSize = 4;
/** `pg_replica.wal_space_reserve` */
export const reserveBytes = 64 * 2 ** 20;

export function segmentAt(position: number): number {
  return position - (position % segmentSize);
}

/** The segments from the one at `from` that are complete at `to`. */
export function segmentsBetween(from: number, to: number): number[] {
  const length = Math.max(0, (segmentAt(to) - segmentAt(from)) / segmentSize);
  return Array.from({ length }, (_, index) => segmentAt(from) + index * segmentSize);
}

/** At every third position, the snapshot is too large for the Raft log. */
export function snapshotAt(position: number): string {
  return position % 3 === 0 ? position.toString(16).padStart(2 * smallSnapshotLength, "0") : "";
}

export function logicalSlot(name: string, position: number, snapshot = ""): SlotState {
  const logical = { database: 5, plugin: "pgoutput", confirmedLsn: toLsn(position), snapshot };
  return { name, restartLsn: toLsn(position), catalogXmin: position, logical };
}

/** The server that keeps the slots. */
interface SlotOwner extends Peer {
  readonly cluster: Conditions;
  readonly retained: Retained;
  readonly replayed: number;
  mayWrite(): boolean;
}

/** Models `pg_replica_replicated_lsn` and, for consumers, `pg_replica_sendable_lsn`. */
export function replicatedOn(server: SlotOwner, audience: "forConsumers" | "forPublishers" = "forPublishers"): number {
  if (server.listOnDisk !== null) return confirmedBy(server, server.listOnDisk) ?? 0;
  const { successors } = server.retained;
  const others = server.cluster.truth.members.filter(({ id, kind }) => kind === "data" && id !== server.id);
  const members = successors?.members ?? others.map(({ id }) => id);
  const required = successors?.[audience] ?? Math.min(members.length, 1);
  if (required === 0) return server.mayWrite() ? server.flushed : 0;
  return members.map((id) => server.downstreams.get(id)?.flushed ?? 0).sort((a, b) => b - a)[required - 1] ?? 0;
}

export class Retained {
  readonly slots = new Map<string, LocalSlot>();
  /** `max_replication_slots` */
  capacity = 64;
  walStart = 0;
  /** True once the agent has advanced the WAL guard with an archive record. No WAL is removed before that. */
  isGuarded = false;
  /** The catalog horizon that an open transaction on this standby has cached. It prunes with it after a promotion. */
  readerHorizon: number | null = null;
  /** Until then, the WAL volume of this standby has two segments too little free space. */
  shortUntilMs = Number.NEGATIVE_INFINITY;
  /** The last time at which that shortage was recent, and the cluster had no primary. */
  awaitedPrimaryAtMs = Number.NEGATIVE_INFINITY;
  /** The machine's life while that shortage is recent. A node cannot take up the WAL again while it is down. */
  shortInLife: number | null = null;
  /** The WAL before this position may have been given up for lack of space, although it was not archived. */
  givenUpTo = 0;
  /** Takes the place of the modelled free space, in any role. */
  fixedFreeBytes: number | null = null;
  readonly #ready = new Set<number>();
  #queuedUpTo = 0;
  #named: { readonly life: number; readonly successors: Successors } | undefined;

  constructor(readonly server: SlotOwner) {}

  get freeBytes(): number {
    const { phase, cluster } = this.server;
    const isShort = phase !== "primary" && cluster.world.nowMs < this.shortUntilMs;
    if (this.fixedFreeBytes !== null) return this.fixedFreeBytes;
    return isShort ? 2 * reserveBytes - 2 * segmentSize : 2 ** 40;
  }

  /** In shared memory, so undefined after a restart. */
  get successors(): Successors | undefined {
    return this.#named?.life === this.server.life ? this.#named.successors : undefined;
  }

  setSuccessors(successors: Successors): void {
    this.#named = { life: this.server.life, successors };
  }

  put(slot: SlotState): void {
    this.slots.set(slot.name, { ...slot, isActive: false, isInvalid: false });
  }

  /** Models `pg_replica_old_readers`. */
  get oldReaders(): number[] {
    const guard = this.slots.get(catalogGuard);
    return guard !== undefined && (this.readerHorizon ?? 0) > guard.catalogXmin ? [1] : [];
  }

  /** The segments that wait for the archiver. PostgreSQL queues only those that this server completed as primary. */
  get ready(): Set<number> {
    const { branch, flushed, id, cluster } = this.server;
    const rootWriter = cluster.knobs.adoptsFirstNode ? 1 : 0;
    for (const segment of segmentsBetween(this.#queuedUpTo, flushed))
      if ((branchAt(branch, segment + segmentSize).writer || rootWriter) === id) this.#ready.add(segment);
    this.#queuedUpTo = flushed;
    return this.#ready;
  }

  /** The oldest segment that a checkpoint would keep. */
  get keptFrom(): number {
    const reserved = [...this.slots.values()].flatMap(({ restartLsn }) => (restartLsn ? [fromLsn(restartLsn)] : []));
    const { replayed, flushed } = this.server;
    return Math.max(this.walStart, segmentAt(Math.min(replayed, flushed, ...reserved, ...this.ready)));
  }

  /** A rewind or clone leaves no older WAL, and no slot except the source's WAL guard. */
  copyFrom(source: Retained): void {
    const guard = source.slots.get(walGuard);
    this.slots.clear();
    if (guard !== undefined) this.put(guard);
    this.#ready.clear();
    this.#queuedUpTo = this.server.flushed;
    this.walStart = segmentAt(this.server.flushed);
    this.isGuarded = false;
  }
}
