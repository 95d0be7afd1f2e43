/** Logical slots with their consumers, VACUUM, checkpoints and the archive. */

import { oldestXmin, type Removal } from "../../../src/control/retention/slot-rules.js";
import { Random } from "../../engine/random.js";
import type { Conditions } from "../conditions/conditions.js";
import type { Server } from "../postgres/server.js";
import { logicalSlot, replicatedOn, snapshotAt } from "../postgres/slots.js";
import { holds, toLsn, type WalPosition } from "../postgres/wal.js";

const eventStream = 71;
const slotCount = 2;
export const shortageMs = 6000;

export type { WalPosition };

export const hasRecord = (server: Server, { branch, at }: WalPosition) =>
  holds(server.branch, server.written, branch, at);
export const logicalSlots = ({ retained }: Server) => [...retained.slots.values()].filter(({ logical }) => logical);

/** What consumers, the archiver and checkpoints report. */
export interface RetentionObserver {
  confirmed(slot: string, position: WalPosition): void;
  /** The slot's consumer has moved on, and will resume there. */
  advanced(slot: string, position: WalPosition): void;
  /** A user has dropped the slot. */
  dropped(slot: string): void;
  /** The segment was archived or reported as missing. */
  accounted(server: Server, segment: number): void;
  /** A checkpoint is about to remove the WAL that the server no longer keeps. */
  removingWal(server: Server): void;
}

interface RetainingCluster extends Conditions {
  readonly servers: ReadonlyArray<Server | undefined>;
  readonly writable: Server | undefined;
  readonly observer: { readonly retention: RetentionObserver };
}

export class RetentionModel {
  readonly #cluster: RetainingCluster;
  readonly random: Random;
  /** Each of these WAL records removes the catalog rows from before its horizon. */
  readonly vacuums: Array<WalPosition & { readonly horizon: number }> = [];
  readonly #snapshots: Array<WalPosition & { readonly snapshot: string }> = [];
  /** Names are not reused. */
  readonly #slotNames = new Set<string>();
  isArchiveDown = false;
  areConsumersDown = false;

  constructor(cluster: RetainingCluster) {
    this.#cluster = cluster;
    this.random = new Random(cluster.world.seed, eventStream);
  }

  start(): void {
    const { world, servers } = this.#cluster;
    world.repeat("use slots", 400, () => this.#useSlots());
    world.repeat("archive and checkpoint", 400, () => {
      for (const server of servers) if (server?.reachable) this.#archiveAndCheckpoint(server);
    });
    world.repeat("read on standbys", 400, () => {
      for (const server of servers) if (server) this.#read(server);
    });
  }

  #useSlots(): void {
    const { writable: primary, world, observer } = this.#cluster;
    if (primary?.phase !== "primary") return;
    const { branch, flushed, retained } = primary;
    const slots = logicalSlots(primary);
    if (slots.length < slotCount) this.#confirm(primary, `cdc${this.#slotNames.size}`, flushed);
    const at = replicatedOn(primary, "forConsumers");
    for (const { name, catalogXmin } of slots) {
      const lags = this.areConsumersDown || (/[13579]$/.test(name) && this.random.chance(0.98));
      if (at <= catalogXmin || (lags && !world.healed)) continue;
      this.#confirm(primary, name, at);
      observer.retention.advanced(name, { branch, at });
    }
    this.vacuums.push({ branch, at: primary.append(), horizon: oldestXmin([...retained.slots.values()], flushed) });
    primary.flush(() => undefined);
  }

  /** Begins or ends a long transaction. */
  #read(server: Server): void {
    const { retained, reachable, phase, replayed } = server;
    const { writable, world } = this.#cluster;
    if (!reachable || server === writable || world.healed || this.random.chance(0.02)) retained.readerHorizon = null;
    else if (phase !== "primary")
      retained.readerHorizon = Math.max(
        retained.readerHorizon ?? 0,
        oldestXmin([...retained.slots.values()], replayed),
      );
  }

  /** Returns the position of the WAL record. */
  logSnapshot(primary: Server, snapshot: string): number {
    const at = primary.append();
    primary.flush(() => undefined);
    this.#snapshots.push({ branch: primary.branch, at, snapshot });
    this.#cluster.world.marks.count("snapshotLogged");
    return at;
  }

  loggedSnapshot(server: Server, at: number): string | null {
    const logged = this.#snapshots.find((one) => one.at === at && hasRecord(server, one));
    return logged !== undefined && at > server.retained.walStart ? logged.snapshot : null;
  }

  removedRows(server: Server, from: number, to: number): Removal[] {
    const last = this.vacuums.findLast((one) => one.at > from && one.at <= to && hasRecord(server, one));
    return last === undefined || last.horizon < 2 ? [] : [{ lsn: toLsn(last.at), database: 0, xid: last.horizon - 1 }];
  }

  #confirm({ retained, branch }: Server, name: string, at: number): void {
    retained.put(logicalSlot(name, at, snapshotAt(at)));
    this.#slotNames.add(name);
    this.#cluster.observer.retention.confirmed(name, { branch, at });
  }

  #archiveAndCheckpoint(server: Server): void {
    const { world, observer } = this.#cluster;
    const { retained } = server;
    if (server.phase === "primary" && (world.healed || !this.isArchiveDown)) {
      for (const segment of retained.ready) this.accountFor(server, segment, "segmentArchived");
      retained.ready.clear();
    }
    // The agent acts on its last measurement, and needs a primary to take up the WAL again.
    const { life } = server.machine;
    if ((retained.shortInLife ?? life) !== life) retained.awaitedPrimaryAtMs = world.nowMs;
    retained.shortInLife = null;
    if (world.nowMs < Math.max(retained.shortUntilMs, retained.awaitedPrimaryAtMs) + shortageMs) {
      retained.shortInLife = life;
      retained.givenUpTo = server.flushed;
      if (this.#cluster.writable === undefined) retained.awaitedPrimaryAtMs = world.nowMs;
    }
    if (!retained.isGuarded) return;
    observer.retention.removingWal(server);
    retained.walStart = retained.keptFrom;
  }

  accountFor(server: Server, segment: number, mark: "segmentArchived" | "archiveGapReported"): void {
    this.#cluster.observer.retention.accounted(server, segment);
    this.#cluster.world.marks.count(mark);
  }
}
