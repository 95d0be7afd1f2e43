/** Two clusters of three nodes swap roles under load, and swap back. Each swap runs the two commands that an operator would. */

import { appendFile } from "node:fs/promises";
import { join } from "node:path";
import { ClusterWriter, prepareTable } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import type { Way } from "../../test/lab/cuts.js";
import { ask } from "../../test/support/checks.js";
import {
  changeRole,
  countRejoins,
  prepareSecondCluster,
  startStandbyCluster,
  upstreamDsn,
  waitForStandbyCluster,
  waitForValue,
} from "../../test/support/cluster-pair.js";
import { note, unlessStopped } from "../lib/run.js";
import { countOverlaps, leaseMs, roundTripMs, type Stage } from "./stage.js";

const east = ["p", "q", "r"];
const west = ["x", "y", "z"];
export const swapHosts: readonly string[] = [...east, ...west];
const table = "swaps";
const limitMs = 3000;

export interface SwapResult {
  readonly acknowledged: number;
  readonly lost: number;
  readonly overlaps: number;
  readonly rewinds: number;
  readonly fullCopies: number;
  /** From the last write that one cluster acknowledges to the first that the other does; two per round. */
  readonly gapsMs: readonly number[];
  readonly limitMs: number;
  readonly held: boolean;
}

interface Side {
  readonly cluster: DemoCluster;
  readonly writer: ClusterWriter;
}

export async function measureSwap(stage: Stage): Promise<SwapResult> {
  const { network, directory, bindir } = stage;
  const common = {
    bindir,
    host: (name: string) => network.host(name),
    failoverTimeoutMs: leaseMs,
    settings: { log_min_error_statement: "panic" },
  };
  const first = await createCluster({ ...common, directory: join(directory, "e"), names: east });
  const second = await prepareSecondCluster(first, { ...common, directory: join(directory, "s"), names: west });
  try {
    return await unlessStopped(run(stage, first, second));
  } finally {
    await Promise.all([first.stop(), second.stop()]);
  }
}

async function run({ network, rounds }: Stage, first: DemoCluster, second: DemoCluster): Promise<SwapResult> {
  await first.start();
  for (const node of first.nodes)
    await appendFile(join(node.pgdata, "pg_hba.conf"), "host replication all samenet scram-sha-256\n");
  await first.run(["reload", "--socket", first.node("p").socketPath]);
  await prepareTable(serverConfig(first, first.node("p")), table);
  await startStandbyCluster(second, ["--upstream", upstreamDsn(first, second)]);
  const ways = east.flatMap((one) =>
    west.flatMap((other): Way[] => [
      [one, other],
      [other, one],
    ]),
  );
  await network.worsen(ways, { loss: 0, delayMs: roundTripMs / 2 });
  const [one, other] = [startSide(first, 1), startSide(second, 1_000_000_000)];
  const gapsMs: number[] = [];
  try {
    for (let round = 1; round <= rounds; round++) {
      gapsMs.push(await swap(one, other), await swap(other, one));
      note(`swap and back, round ${round}: ${gapsMs.slice(-2).join(" and ")} ms`);
    }
  } finally {
    await Promise.all([one.writer.stop(), other.writer.stop()]);
  }
  const writes = [one, other].flatMap(({ writer }) =>
    writer.acknowledged.map((write) => ({ ...write, token: write.returned ?? "" })),
  );
  const rows = await ask<{ id: string }>(first, (await first.waitForPrimary(east)).name, `SELECT id FROM ${table}`);
  for (const cluster of [first, second]) await waitForValue(cluster, `SELECT count(*)::int FROM ${table}`, rows.length);
  const present = new Set(rows.map(({ id }) => Number(id)));
  const lost = writes.filter(({ id }) => !present.has(id)).length;
  const overlaps = countOverlaps(writes);
  const [here, there] = [await countRejoins(first), await countRejoins(second)];
  const [rewinds, fullCopies] = [here.rewinds + there.rewinds, here.copies + there.copies];
  const held = lost === 0 && overlaps === 0 && fullCopies === 0 && Math.max(...gapsMs) < limitMs;
  return { acknowledged: writes.length, lost, overlaps, rewinds, fullCopies, gapsMs, limitMs, held };
}

/** Each cluster has a client that never stops trying to write to it. */
function startSide(cluster: DemoCluster, firstId: number): Side {
  const servers = cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) }));
  const writer = new ClusterWriter({
    table,
    servers,
    firstId,
    pauseMs: 5,
    retryMs: 100,
    returning: "(pg_replica.lease()).token",
  });
  writer.start();
  return { cluster, writer };
}

async function swap(from: Side, to: Side): Promise<number> {
  await from.cluster.waitForHealthy();
  const leader = await waitForStandbyCluster(to.cluster);
  await waitForWrites(from, performance.now());
  const primary = await from.cluster.waitForPrimary(from.cluster.nodes.map(({ name }) => name));
  const startMs = performance.now();
  await changeRole(from.cluster, primary.name, "demote-cluster", "--upstream", upstreamDsn(to.cluster, from.cluster));
  await changeRole(to.cluster, leader.name, "promote-cluster");
  await waitForWrites(to, startMs);
  const resumedMs = to.writer.acknowledged.find(({ ackedMs }) => ackedMs > startMs)?.ackedMs ?? Number.NaN;
  return Math.round(resumedMs - (from.writer.last?.ackedMs ?? Number.NaN));
}

async function waitForWrites({ writer }: Side, sinceMs: number): Promise<void> {
  const hasWritten = () =>
    writer.acknowledged.filter(({ sentMs }) => sentMs > sinceMs).length >= 50 || writer.describe();
  await waitFor("50 acknowledged writes", hasWritten, 60_000);
}
