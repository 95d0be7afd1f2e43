// The token that lets HTTP requests change a cluster.

import { randomBytes } from "node:crypto";
import { chmod, chown, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { ask } from "./checks.js";

export const tokenFile = "http-token";

/** In the data directory of `name`, known to its agent when this returns. */
export async function configureHttpToken(cluster: DemoCluster, name: string): Promise<string> {
  const { pgdata, address, httpPort } = cluster.node(name);
  const token = randomBytes(24).toString("hex");
  const path = join(pgdata, tokenFile);
  await writeFile(path, `${token}\n`, { mode: 0o600 });
  // An earlier test may have left the file open to others.
  await chmod(path, 0o600);
  const { uid, gid } = await stat(pgdata);
  await chown(path, uid, gid);
  await ask(cluster, name, `ALTER SYSTEM SET pg_replica.http_token_file = '${tokenFile}'`);
  await ask(cluster, name, "SELECT pg_reload_conf()");
  await waitFor(
    "the agent to know of the token",
    async () => {
      const { status } = await fetch(`http://${address}:${httpPort}/pause`, { method: "POST" });
      return status === 401 || `it answers ${status}`;
    },
    10_000,
  );
  return token;
}
