// The mode of a running cluster, as operators change it, and when its promise lapsed meanwhile.

import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { names } from "../support/checks.js";
import { configureAll } from "../support/settings.js";
import type { Lapse } from "./promise.js";

export type ModeName = "quorum" | "async";

const settleMs = 120_000;

export class Mode {
  readonly usual: ModeName;
  readonly #cluster: DemoCluster;
  readonly #lapses: Lapse[] = [];
  /** Since when nothing may be promised; null: it is. */
  #lapsedMs: number | null = 0;

  constructor(cluster: DemoCluster, usual: ModeName) {
    this.#cluster = cluster;
    this.usual = usual;
  }

  /** Why a lapse allows a loss. */
  get excuse(): Excuse {
    return this.usual === "async" ? "asynchronousMode" : "leftQuorumMode";
  }

  get lapses(): readonly Lapse[] {
    return this.#lapsedMs === null
      ? this.#lapses
      : [...this.#lapses, { fromMs: this.#lapsedMs, toMs: Number.POSITIVE_INFINITY }];
  }

  /** Asks for it on every node, whatever state that is in. */
  async change(mode: ModeName): Promise<void> {
    if (mode === "async") this.#lapsedMs ??= performance.now();
    await configureAll(this.#cluster, { "pg_replica.synchronous": mode });
  }

  /** Asks for the usual mode where somebody may have missed it, and resolves when it is in force. */
  async restore(): Promise<void> {
    await this.change(this.usual);
    await this.settle();
  }

  async settle(): Promise<void> {
    await waitFor(
      `${this.usual} mode to be in force`,
      async () => {
        const primary = await this.#cluster.waitForPrimary(names(this.#cluster));
        const { synchronous } = await primary.view();
        return synchronous === this.usual || `${primary.name} says ${synchronous}`;
      },
      settleMs,
    );
    if (this.usual === "async" || this.#lapsedMs === null) return;
    this.#lapses.push({ fromMs: this.#lapsedMs, toMs: performance.now() });
    this.#lapsedMs = null;
  }
}
