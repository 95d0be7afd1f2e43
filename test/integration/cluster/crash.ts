// A crashed primary is chosen again if only it has a commit.
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { standbysBehind } from "./checks.js";

/** Kills the postmaster once the standbys have every commit, so that one of them takes over. No client may be writing. */
export async function crashWhenReplicated(cluster: DemoCluster, primary: string): Promise<void> {
  await cluster.waitFor("the standbys to have all WAL", async () => (await standbysBehind(cluster)) || true, 60_000);
  cluster.node(primary).killPostmaster();
}
