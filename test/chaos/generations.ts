// For --restores and --upgrades: each round's faults hit an operation that replaces the database. It may fail and roll back.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Random } from "../../simulation/engine/random.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { dataMajor } from "../../src/postgres/formats/versions.js";
import { majors } from "../runner/plan.js";
import { bindirOf } from "../support/major-upgrade.js";
import { duringOperation } from "./operation.js";
import type { ChaosOptions } from "./options.js";

export type GenerationKind = "restore" | "upgrade";

/** Spreads the faults over the steps of an operation on a small database. */
const latestFaultMs = 8000;

export class Generations {
  readonly #cluster: DemoCluster;
  readonly #kind: GenerationKind;
  readonly #options: Pick<ChaosOptions, "healMs">;
  readonly #random: Random;
  readonly result = { succeeded: 0, rolledBack: 0 };

  constructor(cluster: DemoCluster, kind: GenerationKind, options: Pick<ChaosOptions, "seed" | "healMs">) {
    this.#options = options;
    this.#cluster = cluster;
    this.#kind = kind;
    this.#random = new Random(options.seed, 1);
  }

  async during(faults: () => Promise<void>): Promise<void> {
    const cluster = this.#cluster;
    const from = dataMajor(cluster.node("a").pgdata) ?? assert.fail("node a has no data");
    const to = this.#kind === "upgrade" ? from + 1 : from;
    if (!majors.includes(to)) return faults();
    // A restore to "latest" keeps every commit, so the round's checks apply unchanged.
    const args =
      this.#kind === "restore"
        ? ["restore", "--to", "latest"]
        : ["upgrade", "--to", String(to), "--new-bindir", bindirOf(to), "--no-rehearsal", "--force"];
    const delayMs = this.#random.between(0, latestFaultMs);
    const { status, failure } = await duringOperation(cluster, [...args, "--yes"], () => sleep(delayMs).then(faults));
    console.error(`  the ${this.#kind} ${status}${failure ? `: ${failure.message}` : ""}`);
    this.result[status === "succeeded" ? "succeeded" : "rolledBack"]++;
    await cluster.waitForHealthy(this.#options.healMs);
    const versions = new Set(cluster.nodes.map(({ pgdata }) => dataMajor(pgdata)));
    assert.deepEqual([...versions], [status === "succeeded" ? to : from], "a node has the wrong major version");
  }
}
