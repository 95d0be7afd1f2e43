/**
 * Tests the volumes that hold tables but no WAL. The commit probe does not touch them, yet every client that needs a page
 * waits when one of them hangs.
 *
 * A test write can queue behind a checkpoint for a long time while clients are served from the buffers. A volume therefore
 * counts as hung only for as long as its device has completed no other write either.
 */

import type { VolumeStall } from "../../control/server/health.js";
import { slowVolumeFinding, slowWriteMs } from "../../control/server/speed.js";
import { stalledWriteFinding, stalledWriteMs } from "../../control/server/volumes/findings.js";
import type { Finding } from "../../control/values/findings.js";
import type { LocalServer } from "../../postgres/types.js";
import type { TestableVolume } from "../../postgres/volumes/testable-volume.js";
import type { Millis } from "../../raft/types.js";

export interface TableVolumesOptions {
  readonly loop: { readonly activeMs: Millis };
  readonly server: Pick<LocalServer, "tableVolumes">;
}

/** On a primary, the interval adds to the outage. */
const primaryEveryMs = 1500;
const standbyEveryMs = 5000;
/** With everything on one volume, there is only a new tablespace to look for. */
const withoutVolumesEveryMs = 10_000;

/** Stands for the volume that blocks the search for volumes. */
const unknownVolume = { name: "the data directory or a tablespace", completedWrites: () => null };

interface Pending {
  readonly volume: Omit<TestableVolume, "write">;
  readonly sinceMs: Millis;
  completedWrites: number | null;
  advancedAtMs: Millis;
}

export class TableVolumes {
  readonly #options: TableVolumesOptions;
  #testing: Promise<void> | null = null;
  #pending: Pending | null = null;
  #testedAtMs = Number.NEGATIVE_INFINITY;
  /** For each volume, by name: how many test writes in a row were slow. */
  #slowWrites = new Map<string, number>();

  constructor(options: TableVolumesOptions) {
    this.#options = options;
  }

  /** Call several times per lease. */
  tick(isPrimary: boolean): void {
    const { activeMs } = this.#options.loop;
    const pending = this.#pending;
    if (pending !== null) {
      const completedWrites = pending.volume.completedWrites();
      if (completedWrites !== pending.completedWrites) pending.advancedAtMs = activeMs;
      pending.completedWrites = completedWrites;
      return;
    }
    const everyMs = this.#slowWrites.size === 0 ? withoutVolumesEveryMs : isPrimary ? primaryEveryMs : standbyEveryMs;
    if (activeMs - this.#testedAtMs >= everyMs && this.#options.server.tableVolumes) void this.test();
  }

  /** Writes to each volume in turn, or joins the test in progress. Never rejects. */
  test(): Promise<void> {
    this.#testing ??= this.#writeToAll().finally(() => {
      this.#testing = null;
      this.#pending = null;
    });
    return this.#testing;
  }

  /** Null unless a test write is pending. */
  get stall(): VolumeStall | null {
    const pending = this.#pending;
    return pending && { name: pending.volume.name, idleMs: this.#options.loop.activeMs - pending.advancedAtMs };
  }

  get findings(): Finding[] {
    const { stall } = this;
    if (stall !== null && stall.idleMs >= stalledWriteMs) return [stalledWriteFinding(stall.name)];
    const pending = this.#pending;
    const isLate = pending !== null && this.#options.loop.activeMs - pending.sinceMs >= stalledWriteMs;
    const slow = isLate ? pending.volume.name : [...this.#slowWrites].find(([, count]) => count >= 2)?.[0];
    return slow === undefined ? [] : [slowVolumeFinding(slow)];
  }

  /** Errors are ignored: `VolumeMonitor` reports a volume that is missing or full. */
  async #writeToAll(): Promise<void> {
    const { loop, server } = this.#options;
    this.#testedAtMs = loop.activeMs;
    this.#begin(unknownVolume);
    const volumes = (await server.tableVolumes?.().catch(() => [])) ?? [];
    const slowWrites = new Map<string, number>();
    for (const volume of volumes) {
      const { sinceMs } = this.#begin(volume);
      await volume.write().catch(() => undefined);
      const isSlow = loop.activeMs - sinceMs > slowWriteMs;
      slowWrites.set(volume.name, isSlow ? (this.#slowWrites.get(volume.name) ?? 0) + 1 : 0);
    }
    this.#slowWrites = slowWrites;
  }

  #begin(volume: Pending["volume"]): Pending {
    const sinceMs = this.#options.loop.activeMs;
    this.#pending = { volume, sinceMs, advancedAtMs: sinceMs, completedWrites: volume.completedWrites() };
    return this.#pending;
  }
}
