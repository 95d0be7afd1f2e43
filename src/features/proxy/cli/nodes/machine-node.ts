/** The node that `setup` created on the proxies' machine. */
import { advertisedHost, findCopy } from "../../../../agent/adapters/location.js";
import { nodeEnvironmentFile, witnessEnvironmentFile } from "../../../../cli/setup/layout.js";
import { type LocalNode, readEnvironment, readLocalNode } from "../../../../cli/setup/local-node.js";
import { readProxySettings } from "../directory/settings.js";
import { movedAgents } from "./route-client.js";

/** Returns null if there is none. Rejects if the proxies run as a user that cannot read its files. */
export async function readMachineNode(): Promise<LocalNode | null> {
  const pgdata =
    readEnvironment(nodeEnvironmentFile).PGDATA ?? readEnvironment(witnessEnvironmentFile).PG_REPLICA_STATE_DIR;
  return pgdata === undefined ? null : readLocalNode(pgdata);
}

/**
 * The present URL of that node's agent, or null. A token may be another cluster's, whose key this node must not see.
 * @param agents the saved URLs, which show whether the nodes use HTTPS
 */
export async function agentOnThisMachine(directory: string, agents: readonly string[]): Promise<string | null> {
  const node = readProxySettings(directory)?.hasToken ? null : await readMachineNode();
  const host = node === null ? undefined : advertisedHost(node);
  if (node === null || host === undefined || (await findCopy(node)) !== null) return null;
  return movedAgents(agents, host, node.httpPort)[0] ?? null;
}
