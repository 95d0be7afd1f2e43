// The only way to create a pg_replica cluster in the tests, the chaos runs and the benchmarks.
import { createDemoCluster, type DemoCluster, type DemoOptions } from "../../src/cli/demo/demo-cluster.js";
import { bindir, major, temporaryDirectory } from "./installation.js";
import { trackLog } from "./logs.js";
import { countAsSetUp } from "./set-up-time.js";
import { backOff } from "./wait.js";

export type ClusterOptions = Partial<DemoOptions>;

/**
 * Under the test runner, passwords are cheap to check. A benchmark keeps the product's defaults. PostgreSQL 13's initdb would
 * truncate a verifier.
 */
const defaults: ClusterOptions = { pause: backOff, scramIterations: backOff && major > 13 ? 16 : undefined };

/** Nothing runs until `start()`. By default the cluster has three nodes, in a directory that `destroy()` deletes. */
export async function createCluster(options: ClusterOptions = {}): Promise<DemoCluster> {
  const directory = options.directory ?? temporaryDirectory();
  const cluster = await createDemoCluster({ ...defaults, ...options, directory, bindir: options.bindir ?? bindir });
  const saveLogs = cluster.nodes.map((node) => trackLog(node.logFile));
  const start = cluster.start.bind(cluster);
  cluster.start = () => countAsSetUp(start);
  const destroy = cluster.destroy.bind(cluster);
  cluster.destroy = () => {
    for (const save of saveLogs) save();
    return countAsSetUp(destroy);
  };
  return cluster;
}
