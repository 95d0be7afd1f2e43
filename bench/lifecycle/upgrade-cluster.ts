/** The cluster that the upgrade benchmarks start from. */
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { standbysBehind } from "../../test/support/checks.js";
import { bindirOf, createTables } from "../../test/support/major-upgrade.js";
import { note, unlessStopped } from "../lib/run.js";
import type { Pair } from "./options.js";

/** One unit of pgbench's scale takes about 15 MB. */
export const scaleFor = (sizeMb: number) => Math.max(1, Math.round(sizeMb / 15));

export const upgradeArguments = ({ to }: Pair) => [
  "upgrade",
  "--to",
  String(to),
  "--new-bindir",
  bindirOf(to),
  "--yes",
];

/** Three nodes in quorum mode. */
export async function withCluster<T>(
  { from, sizeMb, keep }: { readonly from: number; readonly sizeMb: number; readonly keep: boolean },
  use: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const settings = { fsync: "on", shared_buffers: "256MB", max_wal_size: "1GB", "pg_replica.synchronous": "quorum" };
  const cluster = await createCluster({ bindir: bindirOf(from), settings });
  const run = async () => {
    await cluster.start();
    await createTables(cluster, scaleFor(sizeMb));
    await waitFor("the standbys to catch up", async () => (await standbysBehind(cluster)) || true, 3_600_000, 500);
    return use(cluster);
  };
  try {
    return await unlessStopped(run());
  } finally {
    if (keep) note(`the servers' directory is ${cluster.directory}`);
    await (keep ? cluster.stop() : cluster.destroy());
  }
}
