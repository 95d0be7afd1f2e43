/** What the parts of `bench/sites.sh` share. */

import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { compareTokens, parseToken } from "../../src/control/values/token.js";
import { createCluster } from "../../test/harness/cluster.js";
import type { Way } from "../../test/lab/cuts.js";
import type { Network } from "../../test/lab/network.js";
import { addWitness, preferSecondSite, siteArguments, siteOf } from "../../test/lab/sites.js";
import type { Acknowledged } from "../../test/support/session-writer.js";
import { unlessStopped } from "../lib/run.js";

export const roundTripMs = 80;
export const leaseMs = 3000;
export const hosts: readonly string[] = ["a", "b", "c", "d", "w"];

export interface Stage {
  readonly network: Network;
  readonly directory: string;
  readonly bindir: string;
  readonly rounds: number;
}

/** Delays all traffic between sites until the returned function is called. Clients are close to every site. */
export function separateSites(network: Network): Promise<() => Promise<void>> {
  const ways = hosts.flatMap((from) => hosts.flatMap((to): Way[] => (siteOf(from) === siteOf(to) ? [] : [[from, to]])));
  return network.worsen(ways, { loss: 0, delayMs: roundTripMs / 2 });
}

/** Runs `use` on 2 + 2 nodes and a witness whose commits wait for the second site. */
export async function withStretchedCluster<T>(
  { network, directory, bindir }: Stage,
  use: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const cluster = await createCluster({
    directory: join(directory, "c"),
    bindir,
    names: hosts.slice(0, 4),
    host: (name) => network.host(name),
    failoverTimeoutMs: leaseMs,
    settings: { "pg_replica.synchronous": "quorum", log_min_error_statement: "panic" },
    moreArguments: siteArguments,
  });
  const run = async () => {
    await cluster.start();
    await addWitness(cluster, network.host("w"));
    await preferSecondSite(cluster);
    return use(cluster);
  };
  try {
    return await unlessStopped(run());
  } finally {
    await cluster.stop();
  }
}

/** Counts the writes that a primary acknowledged although they were sent after its successor's first acknowledgement. */
export function countOverlaps(writes: readonly Acknowledged[]): number {
  const firstAckMs = new Map<string, number>();
  for (const { token, ackedMs } of writes) firstAckMs.set(token, Math.min(ackedMs, firstAckMs.get(token) ?? ackedMs));
  return writes.filter(({ token, sentMs }) =>
    [...firstAckMs].some(([other, atMs]) => atMs < sentMs && compareTokens(parseToken(other), parseToken(token)) > 0),
  ).length;
}
