/** One cluster and one bare pair, and all the rounds on them. */
import { chmod, copyFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { prepareTable } from "../src/cli/cluster-writer.js";
import { createDemoCluster, type DemoCluster, type DemoOptions } from "../src/cli/demo-cluster.js";
import { serverConfig, waitForQuorum } from "../src/cli/demo-failover.js";
import { BarePair } from "./bare-pair.js";
import { type Conditions, clientDeadlineMs, type Kind, kindNames, kindsOf, type Summaries } from "./failover-result.js";
import {
  bareKilled,
  bareSwitchedOver,
  hostKilled,
  hostSilent,
  postmasterKilled,
  type Scene,
  serverHung,
  switchedOver,
  table,
} from "./failover-rounds.js";
import { ReplicaSubject } from "./failover-subject.js";
import { inDirectory, note, unlessStopped } from "./run.js";
import { summarize } from "./statistics.js";

export interface Programs {
  readonly bindir: string;
  /** Another build of pg_replica than the installed one. */
  readonly bundle: string | null;
  /** The servers' folder stays. */
  readonly keep: boolean;
}

export const serverSettings = { shared_buffers: "32MB", max_wal_size: "256MB" };

/** All causes but the full disk, which is `failover-disk.ts`. */
export async function measure(conditions: Conditions, programs: Programs): Promise<Summaries> {
  if (kindsOf(conditions.causes).length === 0) return new Map();
  return inDirectory(programs.keep, (directory) => measureIn(directory, conditions, programs));
}

async function measureIn(directory: string, conditions: Conditions, programs: Programs): Promise<Summaries> {
  const cluster = await makeCluster(conditions, programs, join(directory, "c"));
  const { bindir } = programs;
  const pair = await BarePair.prepare({
    directory: join(directory, "b"),
    bindir,
    settings: serverSettings,
    hosts: conditions.nodes,
    // With the primary itself a majority, as the product has it.
    acknowledgements: conditions.quorum ? Math.floor(conditions.nodes / 2) : 0,
  });
  const run = async () => {
    const scene = await startScene(conditions, cluster);
    note("making a primary and a standby without pg_replica");
    await pair.start();
    await prepareTable(pair.config(pair.primary), table);
    return runRounds(conditions, cluster, runsOf(conditions, scene, pair));
  };
  try {
    return await unlessStopped(run());
  } finally {
    await pair.stop();
    await cluster.stop();
  }
}

export async function startScene({ nodes, failoverTimeoutMs }: Conditions, cluster: DemoCluster): Promise<Scene> {
  note(`making a cluster of ${nodes} nodes, failover_timeout_ms = ${failoverTimeoutMs}`);
  await cluster.start();
  const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
  await prepareTable(serverConfig(cluster, primary), table);
  return { subject: new ReplicaSubject(cluster), clientDeadlineMs: clientDeadlineMs(failoverTimeoutMs) };
}

/** One round of each kind; it resolves with milliseconds. */
type Runs = ReadonlyArray<readonly [Kind, () => Promise<number>]>;

function runsOf({ causes }: Conditions, scene: Scene, pair: BarePair): Runs {
  const runs = {
    postmaster: () => postmasterKilled(scene),
    host: () => hostKilled(scene),
    silent: () => hostSilent(scene),
    hung: () => serverHung(scene),
    switchover: () => switchedOver(scene),
    barePromote: () => bareKilled(pair),
    bareSwitchover: () => bareSwitchedOver(pair),
  };
  return kindsOf(causes).map((kind) => [kind, runs[kind]]);
}

/** Rounds of all kinds take turns, so that they share the machine's moods. */
export async function runRounds(conditions: Conditions, cluster: DemoCluster, runs: Runs): Promise<Summaries> {
  const values = new Map<Kind, number[]>();
  for (let number = 1; number <= conditions.rounds; number++) {
    for (const [kind, run] of runs) {
      if (conditions.quorum)
        await waitForQuorum(cluster, await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name)));
      const took = await run();
      values.set(kind, [...(values.get(kind) ?? []), took]);
      note(`round ${number} of ${conditions.rounds}: ${kindNames[kind]}: ${took.toFixed(0)} ms`);
    }
  }
  return new Map([...values].map(([kind, list]) => [kind, summarize(list)]));
}

export async function makeCluster(
  { nodes, failoverTimeoutMs, quorum }: Conditions,
  { bindir, bundle }: Programs,
  directory: string,
  more: Pick<DemoOptions, "host"> = {},
): Promise<DemoCluster> {
  const names = Array.from({ length: nodes }, (_, index) => String.fromCharCode("a".charCodeAt(0) + index));
  const common = { directory, bindir, names, failoverTimeoutMs, ...more };
  const settings = { ...serverSettings, "pg_replica.synchronous": quorum ? "quorum" : "async" };
  if (bundle === null) return createDemoCluster({ ...common, settings });
  const copy = `${directory}.mjs`;
  await copyFile(bundle, copy);
  await chmod(copy, 0o644);
  // The supervisor starts "NODE BUNDLE agent"; this stands in for NODE and takes the other bundle.
  const node = `${directory}.node`;
  await writeFile(node, `#!/bin/sh\nshift\nexec "${process.execPath}" "${copy}" "$@"\n`);
  await chmod(node, 0o755);
  return createDemoCluster({
    ...common,
    settings: { ...settings, "pg_replica.node_path": node },
    program: [process.execPath, copy],
  });
}
