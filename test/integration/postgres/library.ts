/** Servers with the extension's library, and a stand-in for the agent that holds the lease. */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { waitFor } from "../../harness/wait.js";
import type { ServerGroup } from "./servers.js";

/** Settings of a server with the library whose agent is `lease-agent.ts`. */
export function withLibrary(nodeId: string, cluster: ServerGroup): string[] {
  const script = join(cluster.directory, "lease-agent.mjs");
  copyFileSync(fileURLToPath(new URL("./lease-agent.js", import.meta.url)), script);
  const wrapper = join(cluster.directory, "node");
  writeFileSync(wrapper, `#!/bin/sh\nexec '${process.execPath}' '${script}' '${cluster.directory}'\n`, { mode: 0o755 });
  return ["shared_preload_libraries=pg_replica", `pg_replica.node_id=${nodeId}`, `pg_replica.node_path=${wrapper}`];
}

export async function markerKeyOf(cluster: ServerGroup): Promise<string> {
  const path = join(cluster.directory, "marker-key");
  const { key } = await waitFor("the marker key from the supervisor", () => {
    const key = readFileSync(path, "utf8");
    return key !== "" && { key };
  });
  return key;
}
