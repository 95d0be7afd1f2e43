/**
 * Tests the state directory and pg_wal with an occasional write. An agent whose storage has stalled still answers heartbeats, so
 * nothing else shows that it could not record a vote or a pledge.
 */

import { describeError } from "../../control/errors.js";
import { slowVolumeFinding, slowWriteMs } from "../../control/server/speed.js";
import { stalledWriteFinding, stalledWriteMs } from "../../control/server/volumes/findings.js";
import type { Finding } from "../../control/values/findings.js";
import type { NodeFacts } from "../../control/values/node-facts.js";
import type { Millis } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster, StateStore } from "../environment.js";
import { withTimeout } from "../runtime/clock.js";

export interface StorageWatchOptions extends Pick<NodeContext, "clock"> {
  readonly loop: { readonly activeMs: Millis };
  readonly store: Pick<StateStore, "probeWrite">;
  readonly postmaster: Pick<Postmaster, "probeWalWrite">;
  readonly isServerUp: () => boolean;
}

interface Volume {
  readonly name: string;
  /** What holds while a write to this volume hangs or fails. */
  readonly consequences: NodeFacts;
  readonly write: () => Promise<void>;
  pending: { readonly sinceMs: Millis; readonly done: Promise<void>; hasTimedOut?: true } | null;
  error: string | null;
  /** How many test writes in a row were slow. */
  slowWrites: number;
}

const testEveryMs = 30_000;
const retryMs = 5000;

export class StorageWatch {
  readonly #options: StorageWatchOptions;
  readonly #volumes: readonly Volume[];
  #testedAtMs: Millis;

  constructor(options: StorageWatchOptions) {
    this.#options = options;
    this.#testedAtMs = options.loop.activeMs;
    const idle = { pending: null, error: null, slowWrites: 0 };
    const writeWal = async () => (options.isServerUp() ? options.postmaster.probeWalWrite() : undefined);
    this.#volumes = [
      {
        name: "the state directory",
        consequences: { cannotVote: true },
        write: () => options.store.probeWrite(),
        ...idle,
      },
      { name: "pg_wal", consequences: { cannotReplicate: true }, write: writeWal, ...idle },
    ];
  }

  /** Call about once a second. */
  tick(): void {
    const everyMs = this.#volumes.some(({ error, slowWrites }) => error !== null || slowWrites > 0)
      ? retryMs
      : testEveryMs;
    if (this.#options.loop.activeMs - this.#testedAtMs >= everyMs) void this.#test();
  }

  /** Resolves when `findings` is up to date. */
  async check(): Promise<void> {
    const written = this.#test();
    const awaited = this.#volumes.map(({ pending }) => pending);
    // One slow write proves nothing.
    const confirmed = written.then(() => this.#volumes.some(({ slowWrites }) => slowWrites === 1) && this.#test());
    await withTimeout(this.#options.clock, stalledWriteMs + 500, confirmed);
    // The loop's time advances in steps, and may not show yet that these writes have stalled.
    for (const pending of awaited) if (pending !== null) pending.hasTimedOut = true;
  }

  get findings(): Finding[] {
    const { activeMs } = this.#options.loop;
    return this.#volumes.flatMap(({ name, consequences, pending, error, slowWrites }): Finding[] => {
      const isStalled = pending !== null && (pending.hasTimedOut || activeMs - pending.sinceMs >= stalledWriteMs);
      if (isStalled || error !== null) return [stalledWriteFinding(name, consequences, isStalled ? null : error)];
      return slowWrites >= 2 ? [slowVolumeFinding(name)] : [];
    });
  }

  #test(): Promise<unknown> {
    const sinceMs = this.#options.loop.activeMs;
    this.#testedAtMs = sinceMs;
    const write = async (volume: Volume) => {
      const startedAtMs = this.#options.clock.now();
      volume.error = await volume.write().then(() => null, describeError);
      volume.slowWrites = this.#options.clock.now() - startedAtMs > slowWriteMs ? volume.slowWrites + 1 : 0;
      volume.pending = null;
    };
    for (const volume of this.#volumes) volume.pending ??= { sinceMs, done: write(volume) };
    return Promise.all(this.#volumes.map(({ pending }) => pending?.done));
  }
}
