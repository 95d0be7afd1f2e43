/** Removes the proxies of a machine that leaves pg_replica, and their roles. */
import { existsSync, readdirSync } from "node:fs";
import { CliError } from "../../../cli/errors.js";
import type { LeavingFeature, LeavingScope } from "../../../cli/features.js";
import { deleteOwnFiles } from "../../../cli/leave/own-files.js";
import type { Row } from "../../../postgres/access/types.js";
import { readFileIfThere } from "../../../storage/durable-file.js";
import { PoolerRoles } from "../adapters/roles.js";
import { proxyDirectory } from "./directory/default.js";
import { emptyLocalIni, poolerPaths, readControllerSettings } from "./directory/files.js";
import { haproxyPaths, listeners } from "./directory/haproxy-files.js";
import { installedDirectories, usualDirectories } from "./directory/installed.js";
import { pendingChangesFile } from "./directory/pending-changes.js";
import { proxySettingsFile, readProxySettings } from "./directory/settings.js";
import { publicCaFile, publicDirectory } from "./directory/trust-files.js";
import { removeProxyServices } from "./processes/services.js";

export interface InstalledPooler {
  readonly port: number;
  /** The agents that it follows, as host:port. Empty if its files are gone, so that it serves no cluster. */
  readonly agents: readonly string[];
}

/** The proxies of `proxy setup`, and any other pooler whose units are installed. Only root can stop them. */
function installedPoolers(): InstalledPooler[] {
  if (process.geteuid?.() !== 0) return [];
  return [...installedDirectories()].map(([port, directory]) => {
    const settings = directory === undefined ? null : readControllerSettings(directory);
    return { port, agents: settings?.agents.map((agent) => new URL(agent).host) ?? [] };
  });
}

/**
 * Returns the poolers that leave. A machine may also have poolers of another cluster, whose applications depend on them.
 * @throws CliError if the scope does not say which cluster is meant
 */
export function choosePoolers(poolers: readonly InstalledPooler[], scope: LeavingScope): InstalledPooler[] {
  const { pooledPort } = scope;
  const following = (agents: readonly string[]) =>
    poolers.filter((pooler) => pooler.agents.length === 0 || pooler.agents.some((agent) => agents.includes(agent)));
  if (pooledPort !== undefined) {
    const named = poolers.filter(({ port }) => port === pooledPort);
    if (named.length > 0) return named;
    const hint =
      poolers.length === 0 ? "Omit --pooled-port." : `This machine has proxies with ${describePorts(poolers)}.`;
    throw new CliError("no-pooler", `no proxies on this machine have the pooled port ${pooledPort}`, hint);
  }
  if (scope.agents !== null) return following(scope.agents);
  const ofOneCluster = following(poolers.find(({ agents }) => agents.length > 0)?.agents ?? []);
  if (ofOneCluster.length === poolers.length) return ofOneCluster;
  const message = `the proxies with ${describePorts(poolers)} follow different clusters`;
  throw new CliError("bad-usage", message, "Choose the proxies to remove with --pooled-port.");
}

function describePorts(poolers: readonly InstalledPooler[]): string {
  return `the pooled ${poolers.length === 1 ? "port" : "ports"} ${poolers.map(({ port }) => port).join(", ")}`;
}

/** The operator's settings in local.ini stay, and so do the files that they may name. */
export function deleteProxyFiles(directory: string): void {
  if (!existsSync(directory)) return;
  const { local, ...ofPooler } = poolerPaths(directory);
  const { clients, ...ofHaproxy } = haproxyPaths(directory);
  deleteOwnFiles(publicDirectory(directory), [publicCaFile(directory)]);
  const files = [...Object.values(ofPooler), ...Object.values(ofHaproxy), ...listeners.map(clients)];
  deleteOwnFiles(directory, [
    ...files.flatMap((file) => [file, `${file}.new`]),
    ...readdirSync(directory).filter((name) => /^\.s\.PGSQL\.|^pg_replica-.*\.(service|target)$/.test(name)),
    ...(readFileIfThere(local) === emptyLocalIni ? [local] : []),
    pendingChangesFile(directory),
    // A repeated run finds the proxies through this file.
    proxySettingsFile(directory),
  ]);
}

export const leaving: LeavingFeature = {
  describe(_node, _directory, scope) {
    const installed = installedPoolers();
    const chosen = choosePoolers(installed, scope);
    const others = installed.filter((pooler) => !chosen.includes(pooler));
    if (chosen.length === 0) return {};
    const which = others.length === 0 ? "on this machine" : `with ${describePorts(chosen)}`;
    return { Proxies: `those ${which} are stopped and removed; their clients must connect to the server instead` };
  },

  async stop(scope) {
    const ports = choosePoolers(installedPoolers(), scope).map(({ port }) => port);
    for (const port of ports) await removeProxyServices(installedDirectories().get(port) ?? proxyDirectory, port);
    for (const directory of ports.length === 0 ? [] : usualDirectories())
      if (ports.includes(readProxySettings(directory)?.pooledPort ?? 0)) deleteProxyFiles(directory);
  },

  describeRemains() {
    const remaining = installedPoolers();
    if (remaining.length === 0) return null;
    return `The proxies with ${describePorts(remaining)} stay, and need the package. To remove them, run "pg_replica leave --pooled-port PORT".`;
  },

  async clean(client) {
    const query = async <T extends Row>(text: string, values: readonly unknown[] = []) =>
      (await client.query<T>(text, [...values])).rows;
    const roles = new PoolerRoles({ query });
    const found = await query<{ name: string }>(
      "SELECT rolname AS name FROM pg_roles WHERE rolname ~ '^pgreplica_pooler_[0-9a-f]{12}$'",
    );
    for (const { name } of found) await roles.disable(name);
    for (const { name } of found) await roles.drop(name);
  },
};
