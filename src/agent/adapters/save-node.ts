/** Collects and writes what this node needs if its data directory is emptied. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { surveyLayout } from "../../postgres/directory/layout.js";
import { readNodeFiles } from "../../postgres/prepare/node-files.js";
import { readSavedNode, saveNode } from "../../postgres/prepare/saved-node.js";
import { mountPointOf } from "../../postgres/volumes/mounts.js";
import type { NodeFacts } from "../environment.js";
import { serverMajor } from "../membership/bootstrap.js";
import { recordLocation } from "./location.js";

export async function saveLocalNode(
  config: AgentConfig,
  { clusterId, addresses, lostPaths }: NodeFacts,
): Promise<void> {
  const { pgdata, configFile, versionNum } = config.server;
  // The earlier copy is the one that will be needed.
  if (lostPaths.includes(pgdata) || lostPaths.includes(join(pgdata, "pg_wal"))) return;
  const stateDir = resolve(pgdata, config.stateDir);
  const files = await readNodeFiles(pgdata, configFile);
  const layout = surveyLayout(pgdata, serverMajor(versionNum));
  const earlier = lostPaths.length === 0 ? undefined : readSavedNode(pgdata)?.mounts;
  const mounts: Record<string, string> = {};
  for (const path of [pgdata, stateDir, layout.walDirectory ?? pgdata, ...Object.values(layout.tablespaces)]) {
    mounts[path] = (lostPaths.includes(path) ? earlier?.[path] : undefined) ?? (await mountPointOf(path));
  }
  const location = await recordLocation(config);
  // The server has stopped, or its directory was being emptied meanwhile.
  if (![configFile, join(pgdata, "PG_VERSION"), join(pgdata, "postmaster.pid")].every(existsSync)) return;
  const absolute = (path: string) => path && resolve(pgdata, path);
  await saveNode({
    format: 1,
    pgdata,
    name: config.nodeId,
    clusterId,
    stateDir,
    configFile,
    addresses: [...addresses],
    credentials: {
      secretFile: absolute(config.secretFile),
      tlsCertFile: absolute(config.tlsCertFile),
      tlsKeyFile: absolute(config.tlsKeyFile),
      tlsCaFile: absolute(config.tlsCaFile),
    },
    layout,
    mounts,
    files,
    ...(location && { location }),
  });
}
