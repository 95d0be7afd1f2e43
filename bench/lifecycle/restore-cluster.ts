/** The cluster that the restore benchmarks start from. */
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { createCluster } from "../../test/harness/cluster.js";
import { runTool } from "../../test/harness/installation.js";
import { readyToArchive } from "../../test/support/backups.js";
import { ask } from "../../test/support/checks.js";
import { prepareRestores } from "../../test/support/restores.js";
import { note, unlessStopped } from "../lib/run.js";
import { createSmallTables, type Shape } from "../lib/small-tables.js";
import { scaleFor } from "./upgrade-cluster.js";

export const limitMs = 3_600_000;

/** Three nodes in asynchronous mode, because in quorum mode the first write also waits for a standby's rewind. */
export async function withBackedUpCluster<T>(
  { sizeMb, shape, keep }: { readonly sizeMb: number; readonly shape?: Shape; readonly keep: boolean },
  use: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  const cluster = await createCluster({
    settings: { fsync: "on", shared_buffers: "256MB", "pg_replica.synchronous": "async", ...readyToArchive },
  });
  const run = async () => {
    await cluster.start();
    await runTool(join(cluster.bindir, "pgbench"), ["-iq", "-s", String(scaleFor(sizeMb)), cluster.connectionString()]);
    const unlimited = { query_timeout: limitMs, statement_timeout: limitMs };
    if (shape) await createSmallTables((database, sql) => ask(cluster, "a", sql, { database, ...unlimited }), shape);
    await prepareRestores(cluster);
    return use(cluster);
  };
  try {
    return await unlessStopped(run());
  } finally {
    if (keep) note(`the servers' directory is ${cluster.directory}`);
    await (keep ? cluster.stop() : cluster.destroy());
  }
}
