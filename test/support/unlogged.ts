// An unlogged table shows whether a server went through recovery.
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { ask } from "./checks.js";

export async function fillUnlogged(cluster: DemoCluster, node: string): Promise<void> {
  await ask(cluster, node, "DROP TABLE IF EXISTS scratch");
  await ask(cluster, node, "CREATE UNLOGGED TABLE scratch AS SELECT generate_series(1, 1000) AS id");
}

export async function unloggedRows(cluster: DemoCluster, node: string): Promise<number> {
  return (await ask(cluster, node, "TABLE scratch")).length;
}
