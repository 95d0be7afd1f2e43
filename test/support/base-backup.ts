// What a role with REPLICATION can learn from a base backup.

import { readdir, readFile, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { runTool } from "../harness/installation.js";

/** Takes a base backup of the node, and returns its files that contain `text`. */
export async function backedUpFilesWith(cluster: DemoCluster, node: string, text: string): Promise<string[]> {
  const copy = join(cluster.directory, "base-backup");
  await runTool("pg_basebackup", ["-D", copy, "-c", "fast", "-N", "-d", cluster.nodeConnectionString(node)]);
  const found: string[] = [];
  for (const name of await readdir(copy, { recursive: true })) {
    const path = join(copy, name);
    if ((await stat(path)).isFile() && (await readFile(path)).includes(text)) found.push(name);
  }
  await rm(copy, { recursive: true });
  return found;
}
