/** Runs all rounds on one cluster and one bare pair. */

import { chmod, copyFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { prepareTable } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoOptions } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig, waitForQuorum } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { inDirectory, note, unlessStopped } from "../lib/run.js";
import { summarize } from "../lib/statistics.js";
import { BarePair } from "./bare-pair.js";
import { type Conditions, clientDeadlineMs, type Kind, kindNames, kindsOf, type Summaries } from "./result.js";
import {
  type BareScene,
  bareKilled,
  bareSwitchedOver,
  hostKilled,
  hostSilent,
  postmasterKilled,
  type Scene,
  serverHung,
  switchedOver,
  table,
} from "./rounds.js";
import { ReplicaSubject } from "./subject.js";

export interface Programs {
  readonly bindir: string;
  /** A build of pg_replica to use instead of the installed one. */
  readonly bundle: string | null;
  /** Keep the servers' directory afterwards. */
  readonly keep: boolean;
}

export const serverSettings = { shared_buffers: "32MB", max_wal_size: "256MB" };

/** Measures every cause except a full disk, which is in `disk.ts`. */
export async function measure(conditions: Conditions, programs: Programs): Promise<Summaries> {
  if (kindsOf(conditions.causes).length === 0) return new Map();
  return inDirectory(programs.keep, async (directory) => {
    const cluster = await makeCluster(conditions, programs, join(directory, "c"));
    const pair = await BarePair.prepare({
      directory: join(directory, "b"),
      bindir: programs.bindir,
      settings: serverSettings,
      hosts: conditions.nodes,
      // These standbys and the primary form a majority, as in the product.
      acknowledgements: conditions.quorum ? Math.floor(conditions.nodes / 2) : 0,
    });
    const run = async () => {
      const scene = await startScene(conditions, cluster);
      note("creating a primary and a standby without pg_replica");
      await pair.start();
      await prepareTable(pair.config(pair.primary), table);
      const runs = runsOf(conditions, scene, { pair });
      const rounds = new Rounds(conditions, cluster);
      for (let number = 1; number <= conditions.rounds; number++) await rounds.run(number, runs);
      return rounds.summaries;
    };
    try {
      return await unlessStopped(run());
    } finally {
      await pair.stop();
      await cluster.stop();
    }
  });
}

export async function startScene({ nodes, failoverTimeoutMs }: Conditions, cluster: DemoCluster): Promise<Scene> {
  note(`creating a cluster of ${nodes} nodes, failover_timeout_ms = ${failoverTimeoutMs}`);
  await cluster.start();
  const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
  await prepareTable(serverConfig(cluster, primary), table);
  return { subject: new ReplicaSubject(cluster), clientDeadlineMs: clientDeadlineMs(failoverTimeoutMs) };
}

/** For each kind, a function that runs one round and resolves with its duration in milliseconds. */
type Runs = ReadonlyArray<readonly [Kind, () => Promise<number>]>;

function runsOf({ causes }: Conditions, scene: Scene, bare: BareScene): Runs {
  const runs = {
    postmaster: () => postmasterKilled(scene),
    host: () => hostKilled(scene),
    silent: () => hostSilent(scene),
    hung: () => serverHung(scene),
    switchover: () => switchedOver(scene),
    barePromote: () => bareKilled(bare),
    bareSwitchover: () => bareSwitchedOver(bare),
  };
  return kindsOf(causes).map((kind) => [kind, runs[kind]]);
}

/** Alternate the kinds, so that changes in the machine's speed affect them equally. */
export class Rounds {
  readonly #values = new Map<Kind, number[]>();

  constructor(
    readonly conditions: Conditions,
    readonly cluster: DemoCluster,
  ) {}

  get summaries(): Summaries {
    return new Map([...this.#values].map(([kind, list]) => [kind, summarize(list)]));
  }

  /** Runs one round of each kind. */
  async run(number: number, runs: Runs): Promise<void> {
    const { cluster } = this;
    const { quorum, rounds, nodes } = this.conditions;
    for (const [kind, run] of runs) {
      if (quorum) await waitForQuorum(cluster, await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name)));
      const took = await run();
      this.#values.set(kind, [...(this.#values.get(kind) ?? []), took]);
      note(`round ${number} of ${rounds}, ${nodes} nodes: ${kindNames[kind]}: ${took.toFixed(0)} ms`);
    }
  }
}

export async function makeCluster(
  { nodes, failoverTimeoutMs, quorum }: Conditions,
  { bindir, bundle }: Programs,
  directory: string,
  more: Pick<DemoOptions, "host" | "settings"> = {},
): Promise<DemoCluster> {
  const names = Array.from({ length: nodes }, (_, index) => String.fromCharCode("a".charCodeAt(0) + index));
  const common = { directory, bindir, names, failoverTimeoutMs, ...more };
  const settings = {
    ...serverSettings,
    "pg_replica.synchronous": quorum ? "quorum" : "async",
    // Otherwise the hung-server rounds would measure little but the default timeout.
    "pg_replica.unresponsive_timeout": String(failoverTimeoutMs),
    ...more.settings,
  };
  if (bundle === null) return createCluster({ ...common, settings });
  const copy = `${directory}.mjs`;
  await copyFile(bundle, copy);
  await chmod(copy, 0o644);
  // The supervisor runs "NODE BUNDLE agent". This script replaces NODE and runs the other bundle.
  const node = `${directory}.node`;
  await writeFile(node, `#!/bin/sh\nshift\nexec "${process.execPath}" "${copy}" "$@"\n`);
  await chmod(node, 0o755);
  return createCluster({
    ...common,
    settings: { ...settings, "pg_replica.node_path": node },
    program: [process.execPath, copy],
  });
}
