// For --crashes: servers crash on healthy hosts, often before the cluster has recovered from the last crash.
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import type { Random } from "../../simulation/engine/random.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import type { Token } from "../../src/control/values/token.js";
import { dataMajor } from "../../src/postgres/formats/versions.js";
import { signal } from "../signal.js";
import { waitForOpenPrimary } from "./accident-round.js";
import { checksumsOf, differingTables, userTables } from "./checks/tables.js";
import type { ChaosOptions } from "./options.js";
import { waitForProcesses } from "./processes.js";
import type { Archive } from "./streams/archive.js";
import { runClusterTool } from "./streams/plain-server.js";
import { onPrimary } from "./streams/tables.js";

const crashesPerRound = 5;

export class CrashSeries {
  readonly #cluster: DemoCluster;
  readonly #archive: Archive;
  readonly #options: ChaosOptions;
  #left: number;

  constructor(cluster: DemoCluster, archive: Archive, options: ChaosOptions) {
    this.#cluster = cluster;
    this.#archive = archive;
    this.#options = options;
    this.#left = options.crashes;
  }

  get isOver(): boolean {
    return this.#left === 0;
  }

  /** Takes the only base backup, so that the restore has to cross every timeline. */
  async start(): Promise<void> {
    await onPrimary(this.#cluster)("CREATE EXTENSION amcheck");
    await this.#archive.backUp(this.#cluster);
  }

  /** Crashes one primary after another, and returns when the last has a successor. */
  async inflictRound(random: Random, onCrash: () => void): Promise<void> {
    const { resumeMs, healMs } = this.#options;
    let crashed: Token | null = null;
    for (let count = 0; count < crashesPerRound && !this.isOver; count++, this.#left--) {
      const isBackToBack = count > 0 && random.chance(0.75);
      if (!isBackToBack) await this.#cluster.waitForHealthy(healMs);
      await delay(random.between(0, isBackToBack ? 300 : 1500));
      const { node, token } = await waitForOpenPrimary(this.#cluster, crashed, resumeMs);
      const victim = random.pick(["postmaster", "walwriter", "checkpointer"] as const);
      await kill(node, victim);
      onCrash();
      const killedMs = performance.now();
      crashed = token;
      const next = await waitForOpenPrimary(this.#cluster, crashed, resumeMs);
      const outcome = `${next.node.name} opened after ${(performance.now() - killedMs).toFixed()} ms`;
      console.error(`  killed the ${victim} of ${node.name}${isBackToBack ? " at once" : ""}; ${outcome}`);
    }
  }

  async finish(): Promise<void> {
    await this.#expectNoCorruption();
    await this.#expectRestorable();
  }

  async #expectNoCorruption(): Promise<void> {
    const { nodes, socketDirectory, user } = this.#cluster;
    if (nodes.some(({ pgdata }) => dataMajor(pgdata) === 13)) return console.error("PostgreSQL 13 has no pg_amcheck");
    for (const { port } of nodes) {
      const server = ["-h", socketDirectory, "-p", String(port), "-U", user, "--no-password"];
      await runClusterTool(this.#cluster, "pg_amcheck", [...server, "--heapallindexed", "postgres"]);
    }
    console.error("pg_amcheck found no corruption on any node");
  }

  async #expectRestorable(): Promise<void> {
    const cluster = this.#cluster;
    const { healMs } = this.#options;
    const missing = await this.#archive.catchUp(cluster, healMs, async () => false);
    assert(missing.length === 0, `the archive lacks ${missing.join(", ")}`);
    assert.deepEqual(await this.#archive.foreignHistory(cluster), []);
    const restored = await this.#archive.restore(cluster);
    try {
      await restored.startAndRecover(healMs);
      const expected = await checksumsOf(onPrimary(cluster), userTables);
      const differing = differingTables(expected, await checksumsOf(restored.ask, userTables));
      assert(differing.length === 0, `restored tables differ from the primary's: ${differing.join(", ")}`);
      console.error(`a restore through all timelines has the primary's ${expected.size} tables`);
    } finally {
      await restored.terminate();
    }
  }
}

async function kill(node: DemoNode, victim: "postmaster" | "walwriter" | "checkpointer"): Promise<void> {
  if (victim === "postmaster") node.killPostmaster();
  else for (const pid of await waitForProcesses(node, victim)) signal(pid, "SIGKILL");
}
